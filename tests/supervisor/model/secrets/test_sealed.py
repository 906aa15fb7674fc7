"""supervisor/model/secrets/sealed.py: only the named members read a secret, and only readers let
others read it.
"""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from steadlib.errors import (
    DeniedError,
    FormatError,
    LimitError,
    NotFoundError,
    SteadError,
    TrustError,
    UsageError,
)
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.records.records import Records
from supervisor.model.secrets.sealed import (
    SealedSecret,
    change_readers,
    choose_readers,
    list_secret_names,
    parse,
    read,
    seal,
    unseal,
)

ONE, TWO, EVE = (MemberKey(bytes([number]) * 32) for number in (1, 2, 3))
WHERE = ("web.default", "db.password")


def sealed(*readers: MemberKey, value: str = "hunter2", at: float = 0.0) -> SealedSecret:
    return seal(*WHERE, value, [each.public_key for each in readers], by="ann", at=at)


def test_the_named_members_read_it_and_no_other() -> None:
    secret = parse(sealed(ONE, TWO).encode_body())
    assert unseal(secret, *WHERE, ONE) == unseal(secret, *WHERE, TWO) == "hunter2"
    assert secret.get_reader_ids() == {ONE.id, TWO.id}
    with pytest.raises(DeniedError) as caught:
        unseal(secret, *WHERE, EVE)
    assert "stead config secret-readers web.default --add HOST" in caught.value.next
    assert b"hunter2" not in secret.encode_body()


def test_a_member_that_writes_itself_into_the_document_reads_nothing() -> None:
    secret = sealed(ONE)
    forged = replace(
        secret, readers={**secret.readers, EVE.public_key: secret.readers[ONE.public_key]}
    )
    with pytest.raises(TrustError):
        unseal(forged, *WHERE, EVE)
    with pytest.raises(DeniedError):
        change_readers(secret, *WHERE, EVE, add=[EVE.public_key])
    with pytest.raises(TrustError):  # else a reader would encrypt the value for it
        change_readers(forged, *WHERE, ONE, add=[TWO.public_key])


@pytest.mark.parametrize("where", [("api.default", "db.password"), ("web.default", "other")])
def test_a_secret_cannot_be_moved_to_another_group_or_key(where: tuple[str, str]) -> None:
    """A host that runs both groups would render it there."""
    with pytest.raises(TrustError):
        unseal(sealed(ONE), *where, ONE)


def test_an_altered_value_is_refused() -> None:
    secret = sealed(ONE)
    for box in (secret.box[:-1] + bytes([secret.box[-1] ^ 1]), b"", b"short"):
        with pytest.raises(TrustError):
            unseal(replace(secret, box=box), *WHERE, ONE)


def test_a_reader_lets_another_member_read() -> None:
    secret = change_readers(sealed(ONE), *WHERE, ONE, add=[TWO.public_key])
    assert unseal(secret, *WHERE, TWO) == "hunter2"


def test_a_removed_member_cannot_decrypt_the_new_document_with_what_it_knew() -> None:
    before = sealed(ONE, TWO)
    after = change_readers(before, *WHERE, ONE, remove=[TWO.public_key])
    assert after.get_reader_ids() == {ONE.id}
    assert after.box != before.box
    with pytest.raises(TrustError):
        unseal(replace(after, readers=before.readers), *WHERE, TWO)
    with pytest.raises(UsageError):
        change_readers(after, *WHERE, ONE, remove=[ONE.public_key])


def test_readers_are_those_that_the_operator_names_else_those_of_before() -> None:
    old, new = sealed(ONE, at=1), sealed(TWO, at=2)
    assert choose_readers([], None, []) == frozenset()
    assert choose_readers([EVE.public_key], old, [new]) == {EVE.public_key}
    assert choose_readers([], old, [new]) == {ONE.public_key}
    assert choose_readers([], None, [old, new]) == {TWO.public_key}


@pytest.mark.parametrize(
    "body", [b"", b"\x80", b"\xc1", b"\x82\xa3box\xc4\x01a\xa7readers\x81\xc4\x01a\xc4\x01b"]
)
def test_a_document_that_is_none_is_refused(body: bytes) -> None:
    with pytest.raises(FormatError):
        parse(body)


@pytest.mark.slow
def test_a_thousand_hosts_are_possible_and_a_limit_is_told() -> None:
    keys = [MemberKey(number.to_bytes(32, "big")).public_key for number in range(1000)]
    assert len(parse(seal(*WHERE, "hunter2", keys).encode_body()).readers) == 1000
    with pytest.raises(LimitError):
        seal(*WHERE, "x" * 60_000, keys).encode_body()


def test_what_is_not_stored_is_not_found() -> None:
    records = Records(b"ringring")
    assert list_secret_names(records, "web.default") == []
    with pytest.raises(NotFoundError) as caught:
        read(records, ONE, "web.default/db.password")
    assert isinstance(caught.value, SteadError)
    assert caught.value.next == "stead config apply --secret web.default db.password"
