"""Tests of the supervisor's handlers for `stead ring key list`, `add`, `use` and `remove`.

These commands rotate the key that encrypts a ring (a cluster of supervisors). Each member publishes
which keys it has and which one it encrypts with.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

from hart.keys.cache import KeyCache, KeyName, RingKey
from steadlib import wire
from steadlib.errors import ConflictError, FormatError, NotFoundError
from steadlib.wire import encode
from supervisor.api.commands.handlers import HANDLERS
from supervisor.api.commands.table import run_handler
from supervisor.base import clock
from supervisor.gossip.keys import key_rotation
from supervisor.gossip.keys.identity import MemberKey, announce, sign_record
from supervisor.gossip.keys.key_rotation import DOCUMENT_KEY, IssuedKey, build_startup_keyring
from supervisor.gossip.keys.keyring import Keyring, key_id
from supervisor.gossip.messages import MemberHealth, Record, RecordAccepted, RecordVersion
from supervisor.gossip.record_types import fact_prefix
from tests.support.errors import raises_error
from tests.support.gateway.fake_host import KEYS, RING, FakeHost, fake_host

FIRST_ID, OTHER_ID = (key_id(raw) for raw in KEYS)
IMPORTED_KEY = RingKey(KeyName(RING, "20990101000000"), b"b" * 32)


@pytest_asyncio.fixture
async def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[FakeHost]:
    async with fake_host(tmp_path) as fake:
        patch_ring_put(fake, monkeypatch)
        yield fake


def patch_ring_put(fake: FakeHost, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make `ring.put` update the keyring, as supervisor/ring/member.py does."""
    ring = fake.ring

    async def put(key: str, body: bytes | None, *, expect: int | None) -> Record:
        record = ring.node.draft(key, body, expect=expect, now=clock.now())
        for effect in ring.node.adopt(record, clock.now()):
            if isinstance(effect, RecordAccepted):
                ring.keyring = key_rotation.apply_document(ring.keyring, effect.record)
        fake.announce()
        return record

    monkeypatch.setattr(ring, "put", put, raising=False)


async def run_key_command(host: FakeHost, command: str, **fields: Any) -> tuple[Any, list[str]]:
    """Return a handler's result and progress messages, and assert that they leak no key."""
    messages: list[str] = []
    result = await run_handler(
        HANDLERS[f"ring key {command}"][0], host.host, {"wait_s": 0} | fields, messages.append
    )
    sent = wire.encode([result, messages])
    document = host.ring.node.records.get(DOCUMENT_KEY)
    raw_keys = (
        [key.raw for key in key_rotation.parse_document(document.body).keys]
        if document and document.body
        else []
    )
    assert not any(raw in sent or raw.hex().encode() in sent for raw in (*KEYS, *raw_keys))
    return wire.decode(sent, thing="result")[0], messages


def add_member(
    host: FakeHost,
    number: int,
    name: str,
    keyring: Keyring | None,
    health: MemberHealth = MemberHealth.ALIVE,
) -> None:
    """Add a ring member that reports having the keys in `keyring`."""
    member = host.ring.add_member(number, name, health=health)
    key = MemberKey(bytes([number]) * 31 + b"\0")
    if keyring is not None:
        publish_keys(host, key, keyring, counter=1)
    assert member.id == key.id


def publish_keys(host: FakeHost, key: MemberKey, keyring: Keyring, counter: int) -> None:
    record = sign_record(
        key,
        ring=host.ring.keyring.ring_id,
        record_key=f"{fact_prefix(key.id)}{key_rotation.FACT}",
        version=RecordVersion(1, counter),
        body=key_rotation.build_usage_fact(keyring)[key_rotation.FACT],
    )
    host.ring.node.adopt(record, clock.now())
    host.announce()


@pytest.mark.asyncio
async def test_list_shows_the_local_keys_before_any_rotation(
    host: FakeHost,
) -> None:
    add_member(host, 2, "h2", keyring=None)
    listing, _ = await run_key_command(host, "list")
    assert (listing["ring"], listing["members"], listing["removed"]) == (RING, 2, [])
    rows = {row["id"]: row for row in listing["keys"]}
    assert set(rows) == {FIRST_ID.hex(), OTHER_ID.hex()}
    assert rows[FIRST_ID.hex()]["in_use"]
    assert [label.split()[0] for label in rows[FIRST_ID.hex()]["used_by"]] == ["h1"]
    assert [label.split()[0] for label in rows[FIRST_ID.hex()]["lacking"]] == ["h2"]


@pytest.mark.asyncio
async def test_add_creates_a_secondary_key_and_lists_members_that_lack_it(host: FakeHost) -> None:
    add_member(host, 2, "h2", host.ring.keyring)
    result, messages = await run_key_command(host, "add")
    assert bytes.fromhex(result["key"]) in host.ring.keyring.key_ids
    assert host.ring.keyring.primary_id == FIRST_ID
    assert [label.split()[0] for label in result["waiting_for"]] == ["h2"]
    assert "1 of 2 members have the key; waiting for: h2" in messages[-2]
    assert messages[-1] == f"to encrypt with this key: stead ring key use {result['key']}"


@pytest.mark.asyncio
async def test_add_waits_only_for_live_members(host: FakeHost) -> None:
    add_member(host, 2, "h2", host.ring.keyring)
    add_member(host, 3, "h3", host.ring.keyring, MemberHealth.DEAD)
    host.tasks.create_task(
        mirror_key_change(host, host.ring.keyring, MemberKey(bytes([2]) * 31 + b"\0"))
    )
    result, _ = await run_key_command(host, "add", wait_s=60)
    assert (result["waiting_for"], result["members"]) == ([], 2)


async def mirror_key_change(host: FakeHost, before: Keyring, key: MemberKey) -> None:
    """Wait until the local keyring changes, then publish it as another member's.

    The caller passes `before` because this task may start after the change.
    """
    while host.ring.keyring is before:
        await host.changed.wait()
    publish_keys(host, key, host.ring.keyring, counter=2)


@pytest.mark.asyncio
async def test_add_accepts_only_a_cached_key_of_the_same_ring(host: FakeHost) -> None:
    cache = KeyCache(host.root.keys)
    cache.store(IMPORTED_KEY)
    cache.store(RingKey(KeyName("test", "20990101000000"), b"t" * 32))
    result, _ = await run_key_command(host, "add", key=str(IMPORTED_KEY.key))
    assert (result["key"], result["revision"]) == (
        key_id(IMPORTED_KEY.raw).hex(),
        IMPORTED_KEY.key.revision,
    )
    for name, error in (
        ("test-20990101000000", ConflictError),  # Another ring's key.
        ("prod-20980101000000", NotFoundError),  # Not in the cache.
        ("prod", FormatError),  # No revision.
    ):
        with pytest.raises(error):
            await run_key_command(host, "add", key=name)
    with pytest.raises(ConflictError, match="already"):
        await run_key_command(host, "add", key=str(IMPORTED_KEY.key))


@pytest.mark.asyncio
async def test_locking_out_a_live_member_requires_force(host: FakeHost) -> None:
    """Unreachable members do not block the change, but are listed in a warning."""
    add_member(host, 2, "h2", Keyring(RING, KEYS[0]))
    add_member(host, 3, "h3", Keyring(RING, KEYS[0]), MemberHealth.DEAD)
    with pytest.raises(ConflictError, match=r"has not been confirmed by h2 \("):
        await run_key_command(host, "use", key=OTHER_ID.hex())
    assert host.ring.node.records.get(DOCUMENT_KEY) is None
    assert host.ring.keyring.primary_id == FIRST_ID
    _, messages = await run_key_command(host, "use", key=OTHER_ID.hex(), force=True)
    assert messages[0].startswith("unreachable members without this key: h3 (")
    assert host.ring.keyring.primary_id == OTHER_ID
    # Removing the old key, which h2 still uses, requires force too.
    with pytest.raises(ConflictError, match=r"may still be in use by h2 \("):
        await run_key_command(host, "remove", key=FIRST_ID.hex())
    result, messages = await run_key_command(host, "remove", key=FIRST_ID.hex(), force=True)
    assert messages[0].startswith("unreachable members last seen using this key: h3 (")
    assert [label.split()[0] for label in result["waiting_for"]] == ["h2"]
    assert host.ring.keyring.key_ids == (OTHER_ID,)
    assert (await run_key_command(host, "list"))[0]["removed"] == [FIRST_ID.hex()]


@pytest.mark.asyncio
async def test_warning_lists_shut_down_members_but_not_removed_ones(
    host: FakeHost,
) -> None:
    """A host that was shut down will start again with its old keys."""
    removed = host.ring.add_member(2, "h2")
    host.ring.node.members.set_health(
        removed, MemberHealth.DEPARTED, incarnation=0, now=clock.now()
    )
    # h2 was removed by another host, whereas h3 announces its own departure.
    key = MemberKey(bytes([3]) * 31 + b"\0")
    announcement = announce(
        key,
        ring=host.ring.keyring.ring_id,
        generation=1,
        incarnation=0,
        session=b"12345678",
        host="::1",
        port=1,
        name="h3",
        departing=True,
    )
    host.ring.node.members.admit(key.id, announcement, MemberHealth.DEPARTED, clock.now())
    _, lines = await run_key_command(host, "use", key=OTHER_ID.hex())
    assert lines[0].startswith("unreachable members without this key: h3 (")
    assert "h2" not in lines[0]


@pytest.mark.asyncio
async def test_manually_installed_key_stays_primary_when_old_keys_are_removed(
    host: FakeHost,
) -> None:
    """This is how a ring recovers from a leaked key, so nothing may fall back to the old key."""
    await run_key_command(host, "use", key=OTHER_ID.hex())
    KeyCache(host.root.keys).store(IMPORTED_KEY)
    document = host.ring.node.records.get(DOCUMENT_KEY)
    assert document is not None
    assert document.body is not None
    startup_keyring = build_startup_keyring(
        RING,
        [IssuedKey(IMPORTED_KEY.key.revision, IMPORTED_KEY.raw)],
        key_rotation.parse_document(document.body),
    )
    host.ring.keyring = startup_keyring
    assert startup_keyring.primary == IMPORTED_KEY.raw
    await run_key_command(host, "remove", key=OTHER_ID.hex())
    assert host.ring.keyring.keys == (IMPORTED_KEY.raw, KEYS[0])
    await run_key_command(host, "remove", key=FIRST_ID.hex())
    assert host.ring.keyring.keys == (IMPORTED_KEY.raw,)


@pytest.mark.asyncio
async def test_removing_the_primary_key_or_using_an_unknown_key_fails(host: FakeHost) -> None:
    with pytest.raises(ConflictError, match="is the primary key"):
        await run_key_command(host, "remove", key=FIRST_ID.hex(), force=True)
    with pytest.raises(NotFoundError, match="is not a key of the ring"):
        await run_key_command(host, "use", key="abcdef", force=True)


@pytest.mark.asyncio
async def test_ring_holds_at_most_five_keys(host: FakeHost) -> None:
    for _ in range(3):  # The ring starts with two keys.
        await run_key_command(host, "add")
    with raises_error("limit", thing="ring keys") as caught:
        await run_key_command(host, "add")
    assert "stead ring key remove" in caught.value.next


@pytest.mark.asyncio
async def test_unreadable_key_document_is_replaced_with_a_warning(
    host: FakeHost,
) -> None:
    ring = host.ring
    ring.node.adopt(
        ring.node.draft(DOCUMENT_KEY, encode(["nonsense"]), expect=None, now=clock.now()),
        clock.now(),
    )
    _, messages = await run_key_command(host, "add")
    assert "replacing the ring's unreadable key document" in messages[0]
    assert len(ring.keyring.keys) == 3  # The two initial keys and the new one.


@pytest.mark.asyncio
async def test_unencrypted_ring_has_no_keys_to_list_or_rotate(tmp_path: Path) -> None:
    async with fake_host(tmp_path, encrypted=False) as fake:
        assert (await run_key_command(fake, "list"))[0] == {
            "ring": None,
            "members": 1,
            "keys": [],
            "removed": [],
        }
        with raises_error("conflict", thing="ring") as caught:
            await run_key_command(fake, "add")
        assert "stead ring key generate" in caught.value.next
