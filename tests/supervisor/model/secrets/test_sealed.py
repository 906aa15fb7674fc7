"""Tests for sealed secrets, which are encrypted for a set of hosts called readers.

Only a reader can decrypt a secret or add other readers. A secret's `box` is its ciphertext, and an
error's `next` is the suggested next step.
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
LOCATION = ("web.default", "db.password")


def seal_for(*readers: MemberKey, value: str = "hunter2", at: float = 0.0) -> SealedSecret:
    return seal(*LOCATION, value, [reader.public_key for reader in readers], by="ann", at=at)


def test_only_readers_can_unseal() -> None:
    secret = parse(seal_for(ONE, TWO).encode_body())
    assert unseal(secret, *LOCATION, ONE) == unseal(secret, *LOCATION, TWO) == "hunter2"
    assert secret.get_reader_ids() == {ONE.id, TWO.id}
    with pytest.raises(DeniedError) as caught:
        unseal(secret, *LOCATION, EVE)
    assert "stead config secret-readers web.default --add HOST" in caught.value.next
    assert b"hunter2" not in secret.encode_body()


def test_forged_reader_entry_grants_no_access() -> None:
    secret = seal_for(ONE)
    forged = replace(
        secret, readers={**secret.readers, EVE.public_key: secret.readers[ONE.public_key]}
    )
    with pytest.raises(TrustError):
        unseal(forged, *LOCATION, EVE)
    with pytest.raises(DeniedError):
        change_readers(secret, *LOCATION, EVE, add=[EVE.public_key])
    with pytest.raises(TrustError):  # The forger must not get a valid key.
        change_readers(forged, *LOCATION, ONE, add=[TWO.public_key])


@pytest.mark.parametrize("location", [("api.default", "db.password"), ("web.default", "other")])
def test_a_secret_cannot_be_moved_to_another_group_or_key(location: tuple[str, str]) -> None:
    """Otherwise, a host that runs both groups would render the secret into the wrong service."""
    with pytest.raises(TrustError):
        unseal(seal_for(ONE), *location, ONE)


def test_an_altered_value_is_refused() -> None:
    secret = seal_for(ONE)
    for box in (secret.box[:-1] + bytes([secret.box[-1] ^ 1]), b"", b"short"):
        with pytest.raises(TrustError):
            unseal(replace(secret, box=box), *LOCATION, ONE)


def test_reader_can_add_another_reader() -> None:
    secret = change_readers(seal_for(ONE), *LOCATION, ONE, add=[TWO.public_key])
    assert unseal(secret, *LOCATION, TWO) == "hunter2"


def test_removed_reader_cannot_decrypt_with_its_old_key() -> None:
    before = seal_for(ONE, TWO)
    after = change_readers(before, *LOCATION, ONE, remove=[TWO.public_key])
    assert after.get_reader_ids() == {ONE.id}
    assert after.box != before.box
    with pytest.raises(TrustError):
        unseal(replace(after, readers=before.readers), *LOCATION, TWO)
    with pytest.raises(UsageError):  # The last reader cannot be removed.
        change_readers(after, *LOCATION, ONE, remove=[ONE.public_key])


def test_explicit_readers_override_previous_readers() -> None:
    """The default is the readers of the current value, or else of the group's newest secret."""
    old, new = seal_for(ONE, at=1), seal_for(TWO, at=2)
    assert choose_readers(requested=[], current=None, others=[]) == frozenset()
    assert choose_readers(requested=[EVE.public_key], current=old, others=[new]) == {EVE.public_key}
    assert choose_readers(requested=[], current=old, others=[new]) == {ONE.public_key}
    assert choose_readers(requested=[], current=None, others=[old, new]) == {TWO.public_key}


@pytest.mark.parametrize(
    "body", [b"", b"\x80", b"\xc1", b"\x82\xa3box\xc4\x01a\xa7readers\x81\xc4\x01a\xc4\x01b"]
)
def test_malformed_document_is_rejected(body: bytes) -> None:
    with pytest.raises(FormatError):
        parse(body)


@pytest.mark.slow
def test_secret_supports_1000_readers_within_the_size_limit() -> None:
    keys = [MemberKey(number.to_bytes(32, "big")).public_key for number in range(1000)]
    assert len(parse(seal(*LOCATION, "hunter2", keys).encode_body()).readers) == 1000
    with pytest.raises(LimitError):
        seal(*LOCATION, "x" * 60_000, keys).encode_body()


def test_missing_secret_raises_not_found() -> None:
    records = Records(b"ringring")
    assert list_secret_names(records, "web.default") == []
    with pytest.raises(NotFoundError) as caught:
        read(records, ONE, "web.default/db.password")
    assert isinstance(caught.value, SteadError)
    assert caught.value.next == "stead config apply --secret web.default db.password"
