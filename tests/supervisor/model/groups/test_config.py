"""Tests for the versioned configuration documents of service groups, which hosts replicate by
gossip.
"""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from steadlib.errors import FormatError, InputError, LimitError, NotFoundError
from steadlib.limits import GROUP_CONFIG_MAX, RING_CONFIG_KEPT, RING_CONFIG_MAX
from steadlib.wire import encode
from supervisor.model.groups.config import (
    ConfigDocument,
    GroupConfigs,
    make_config_key,
    parse_body,
    parse_document,
    parse_record,
)
from tests.support.ring.records import PEER, WEB, config, make_record_store, put


def test_newest_document_is_current_and_recent_versions_are_kept() -> None:
    records = make_record_store()
    groups = GroupConfigs(records)
    assert groups.current(WEB) is None
    assert groups.current_version(WEB) == 0
    assert groups.versions(WEB) == []
    assert groups.list_group_names() == []
    for number in range(1, RING_CONFIG_KEPT + 4):
        config(records, f"n = {number}\n")
    current = groups.current(WEB)
    # Of the 14 versions, the last 11 (RING_CONFIG_KEPT) are kept. config() supplies the metadata.
    assert current == ConfigDocument(
        14, "n = 14\n", author="ann@h1", applied_at=1.5, reason="because"
    )
    assert current.parse_table(WEB) == {"n": 14}
    assert groups.versions(WEB) == list(range(4, 15))
    assert groups.get_document(WEB, 5).text == "n = 5\n"
    assert groups.list_group_names() == ["web.default"]
    with pytest.raises(NotFoundError, match="available versions: 4, 5"):
        groups.get_document(WEB, 3)


def test_document_round_trips_through_a_record() -> None:
    records = make_record_store()
    put(
        records,
        make_config_key(WEB),
        ConfigDocument(1, "a = 1\n", author="ann", applied_at=7.0, reason="x\ny").encode_body(),
    )
    assert GroupConfigs(records).current(WEB) == ConfigDocument(
        1, "a = 1\n", author="ann", applied_at=7.0, reason="x y"
    )


def test_the_largest_text_fits_a_record_with_its_envelope() -> None:
    document = ConfigDocument(
        1, "#" * GROUP_CONFIG_MAX, author="ü" * 300, applied_at=1e10, reason="ü" * 900
    )
    assert len(document.encode_body()) <= RING_CONFIG_MAX


@pytest.mark.parametrize(
    "body", [b"", b"\xc1", encode(7), encode({}), encode({"text": 7}), encode({"text": b"a = 1"})]
)
def test_malformed_body_yields_a_document_with_a_read_error(body: bytes) -> None:
    records = make_record_store()
    put(records, make_config_key(WEB), body)
    document = GroupConfigs(records).current(WEB)
    assert document is not None
    assert document.read_error
    with pytest.raises(FormatError, match="cannot be read"):
        document.parse_table(WEB)


@given(st.binary(max_size=100))
def test_arbitrary_body_fails_only_when_its_table_is_parsed(body: bytes) -> None:
    records = make_record_store()
    document = parse_record(put(records, make_config_key(WEB), body))
    with pytest.raises(InputError):
        document.parse_table(WEB)


def test_invalid_metadata_fields_are_ignored() -> None:
    document = parse_record(
        put(
            make_record_store(),
            make_config_key(WEB),
            encode({"text": "", "by": 7, "at": "never", "why": ["x"]}),
        )
    )
    assert document == ConfigDocument(1, "")


def test_withdrawn_document_keeps_its_version_number() -> None:
    records = make_record_store()
    config(records, "a = 1\n")
    put(records, make_config_key(WEB), None)
    groups = GroupConfigs(records)
    assert groups.current(WEB) is None
    assert groups.current_version(WEB) == 2  # The withdrawal is version 2.
    assert groups.versions(WEB) == []
    assert groups.candidates(WEB) == [None]  # Members can only run without a configuration.


def test_conflicting_documents_resolve_to_one_version() -> None:
    """The documents are written on opposite sides of a network partition."""
    ours, theirs = make_record_store(), make_record_store()
    config(ours, "a = 1\n")
    record = put(
        theirs, make_config_key(WEB), ConfigDocument(1, "a = 2\n").encode_body(), author=PEER
    )
    ours.merge(record)
    groups = GroupConfigs(ours)
    assert groups.versions(WEB) == [1]
    assert groups.get_document(WEB, 1) == groups.current(WEB)


def list_candidate_versions(groups: GroupConfigs, minimum: int = 0) -> list[int | None]:
    """Return the versions that a member may use, in order of preference."""
    return [
        None if document is None else document.version
        for document in groups.candidates(WEB, minimum)
    ]


def test_missing_pinned_version_does_not_fall_back() -> None:
    """A pinned version is the one that a rollout has selected for a member."""
    records = make_record_store()
    config(records, "a = 1\n")
    with pytest.raises(NotFoundError):
        GroupConfigs(records).candidates(WEB, pinned_version=4)


def test_candidates_are_newest_first_down_to_the_active_version() -> None:
    """Running without a configuration (None) is a candidate only while the history is complete."""
    records = make_record_store()
    groups = GroupConfigs(records)
    assert list_candidate_versions(groups) == [None]
    for number in (3, 4, 7):
        config(records, "", revision=number)
    assert list_candidate_versions(groups) == [7, 4, 3, None]
    assert list_candidate_versions(groups, minimum=4) == [7, 4]
    assert list_candidate_versions(groups, minimum=99) == [7]  # The newest is always usable.
    for _ in range(RING_CONFIG_KEPT):
        config(records, "")
    # Versions 8 to 18 have displaced the older ones, so the history is no longer complete.
    assert list_candidate_versions(groups) == list(range(18, 7, -1))


@pytest.mark.parametrize(
    ("version", "raw", "error"),
    [
        (0, b"", FormatError),
        (1 << 63, b"", FormatError),
        (1, b"\xff", FormatError),
        (1, b"a = ", FormatError),
        (1, b"#" * (GROUP_CONFIG_MAX + 1), LimitError),
    ],
)
def test_invalid_document_is_rejected(version: int, raw: bytes, error: type[Exception]) -> None:
    with pytest.raises(error):
        parse_document(WEB, version, raw)


def test_candidates_after_rollouts_overflow_the_history() -> None:
    """A member without a pinned version may start unconfigured.

    An evicted pinned version raises an error.
    """
    records = make_record_store()
    for number in range(1, RING_CONFIG_KEPT + 3):
        # `rolled` marks a version that a member may use only if a rollout has pinned it.
        config(records, f"word = {number}\n", rolled=True)
    groups = GroupConfigs(records)
    newest = groups.current_version(WEB)
    assert groups.candidates(WEB) == [None]
    assert groups.candidates(WEB, pinned_version=0) == [None]
    assert [
        document.version
        for document in groups.candidates(WEB, pinned_version=newest)
        if document is not None
    ] == [newest]
    with pytest.raises(NotFoundError, match="is not in the history"):
        groups.candidates(WEB, pinned_version=1)


SPEC, OTHER_SPEC = 'ident = "t/web/1"\n', 'ident = "t/web/2"\n'


@pytest.mark.parametrize("text", ["", "port = 1", "port = 1\n", "[db]\nport = 1 # spec\n\n"])
def test_a_spec_changes_the_hash_of_a_document_but_not_its_values(text: str) -> None:
    plain = ConfigDocument(1, text)
    first, second = plain.with_spec(SPEC), plain.with_spec(OTHER_SPEC)
    assert len({plain.id, first.id, second.id}) == 3
    assert (first.spec, first.values_text) == (SPEC, text)
    assert first.parse_table(WEB) == plain.parse_table(WEB)
    assert (first.with_spec(OTHER_SPEC), first.with_spec("")) == (second, plain)


def test_a_spec_does_not_count_towards_the_limit_of_a_configuration() -> None:
    largest = parse_document(WEB, 1, b"#" * GROUP_CONFIG_MAX)
    assert largest.with_spec(SPEC).parse_table(WEB) == {}


@pytest.mark.parametrize("is_from_table", [False, True])
def test_a_declared_document_survives_encoding(is_from_table: bool) -> None:
    plain = ConfigDocument(1, "port = 1", is_declared=True, is_from_table=is_from_table)
    document = plain.with_spec(SPEC)
    assert parse_body(1, document.encode_body()) == document


@pytest.mark.parametrize("fields", [{"spec": OTHER_SPEC}, {"spec": 1}, {"text": "port = 1"}])
def test_a_spec_that_the_text_does_not_name_is_never_used(fields: dict[str, object]) -> None:
    tampered = replace(ConfigDocument(1, "port = 1").with_spec(SPEC), **fields)
    assert parse_body(1, tampered.encode_body()).spec == ""
