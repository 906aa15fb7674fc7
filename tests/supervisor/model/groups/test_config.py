"""Configuration documents of groups, as the ring has them."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.errors import FormatError, InputError, LimitError, NotFoundError
from steadlib.limits import GROUP_CONFIG_MAX, RING_CONFIG_KEPT, RING_CONFIG_MAX
from steadlib.wire import encode
from supervisor.model.groups.config import (
    ConfigDocument,
    GroupConfigs,
    make_config_key,
    parse_document,
    parse_record,
)
from tests.support.ring.records import PEER, WEB, config, put, records_with


def test_the_newest_document_counts_and_the_last_ones_are_kept() -> None:
    records = records_with()
    groups = GroupConfigs(records)
    assert (
        groups.current(WEB),
        groups.current_version(WEB),
        groups.versions(WEB),
        groups.list_group_names(),
    ) == (
        None,
        0,
        [],
        [],
    )
    for number in range(1, RING_CONFIG_KEPT + 4):
        config(records, f"n = {number}\n")
    current = groups.current(WEB)
    assert current == ConfigDocument(14, "n = 14\n", "ann@h1", 1.5, "because")
    assert current.parse_table(WEB) == {"n": 14}
    assert groups.versions(WEB) == list(range(4, 15))
    assert groups.get_document(WEB, 5).text == "n = 5\n"
    assert groups.list_group_names() == ["web.default"]
    with pytest.raises(NotFoundError, match="available versions: 4, 5"):
        groups.get_document(WEB, 3)


def test_a_document_survives_the_ring() -> None:
    records = records_with()
    put(
        records,
        make_config_key(WEB),
        ConfigDocument(1, "a = 1\n", author="ann", applied_at=7.0, reason="x\ny").encode_body(),
    )
    assert GroupConfigs(records).current(WEB) == ConfigDocument(1, "a = 1\n", "ann", 7.0, "x y")


def test_the_largest_text_fits_a_record_with_its_envelope() -> None:
    document = ConfigDocument(
        1, "#" * GROUP_CONFIG_MAX, author="ü" * 300, applied_at=1e10, reason="ü" * 900
    )
    assert len(document.encode_body()) <= RING_CONFIG_MAX


@pytest.mark.parametrize(
    "body", [b"", b"\xc1", encode(7), encode({}), encode({"text": 7}), encode({"text": b"a = 1"})]
)
def test_a_body_of_another_kind_is_a_document_that_nobody_can_take(body: bytes) -> None:
    records = records_with()
    put(records, make_config_key(WEB), body)
    document = GroupConfigs(records).current(WEB)
    assert document is not None
    assert document.read_error
    with pytest.raises(FormatError, match="cannot be read"):
        document.parse_table(WEB)


@given(st.binary(max_size=100))
def test_any_body_is_read_without_an_error(body: bytes) -> None:
    records = records_with()
    document = parse_record(put(records, make_config_key(WEB), body))
    with pytest.raises(InputError):
        document.parse_table(WEB)


def test_what_else_is_wrong_with_an_envelope_is_left_out() -> None:
    document = parse_record(
        put(
            records_with(),
            make_config_key(WEB),
            encode({"text": "", "by": 7, "at": "never", "why": ["x"]}),
        )
    )
    assert document == ConfigDocument(1, "")


def test_a_withdrawn_document_leaves_a_number_behind() -> None:
    records = records_with()
    config(records, "a = 1\n")
    put(records, make_config_key(WEB), None)
    groups = GroupConfigs(records)
    assert (
        groups.current(WEB),
        groups.current_version(WEB),
        groups.versions(WEB),
        groups.candidates(WEB),
    ) == (None, 2, [], [None])


def test_of_two_documents_with_one_number_the_one_that_counts_is_the_version() -> None:
    """Written on both sides of a partition."""
    ours, theirs = records_with(), records_with()
    config(ours, "a = 1\n")
    record = put(
        theirs, make_config_key(WEB), ConfigDocument(1, "a = 2\n").encode_body(), author=PEER
    )
    ours.merge(record)
    groups = GroupConfigs(ours)
    assert groups.versions(WEB) == [1]
    assert groups.get_document(WEB, 1) == groups.current(WEB)


def numbers(groups: GroupConfigs, least: int = 0) -> list[int | None]:
    return [
        None if document is None else document.version for document in groups.candidates(WEB, least)
    ]


def test_no_older_version_stands_in_for_a_missing_pinned_version() -> None:
    records = records_with()
    config(records, "a = 1\n")
    with pytest.raises(NotFoundError):
        GroupConfigs(records).candidates(WEB, pinned_version=4)


def test_what_a_member_may_run_with() -> None:
    """The kept ones, newest first; none at all only where nothing was before them; while one is in
    force, none that is older.
    """
    records = records_with()
    groups = GroupConfigs(records)
    assert numbers(groups) == [None]
    for number in (3, 4, 7):
        config(records, "", revision=number)
    assert numbers(groups) == [7, 4, 3, None]
    assert numbers(groups, 4) == [7, 4]
    assert numbers(groups, 99) == [7]
    for _ in range(RING_CONFIG_KEPT):
        config(records, "")
    assert numbers(groups) == list(range(18, 7, -1))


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
def test_a_document_is_checked_before_it_is_one(
    version: int, raw: bytes, error: type[Exception]
) -> None:
    with pytest.raises(error):
        parse_document(WEB, version, raw)


def test_versions_that_went_out_in_turns_can_push_each_other_out_and_nobody_is_left_without_an_answer() -> (  # noqa: E501
    None
):
    """Eleven changes of configuration are a week's work. Who has none pinned may start without; who
    has lost its own is told so.
    """
    records = records_with()
    for number in range(1, RING_CONFIG_KEPT + 3):
        config(records, f"word = {number}\n", rolled=True)
    groups = GroupConfigs(records)
    newest = groups.current_version(WEB)
    assert groups.candidates(WEB) == [None]
    assert groups.candidates(WEB, pinned_version=0) == [None]
    assert [
        found.version
        for found in groups.candidates(WEB, pinned_version=newest)
        if found is not None
    ] == [newest]
    with pytest.raises(NotFoundError, match="is not in the history"):
        groups.candidates(WEB, pinned_version=1)
