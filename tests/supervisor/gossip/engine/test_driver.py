"""Tests for `Driver`, which connects a gossip node to UDP and TCP sockets, on loopback.

The node is a pure state machine. It returns effects, such as sending a datagram, and the driver
executes them.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import pytest

from steadlib.limits import RING_STREAMS_MAX
from supervisor.base import clock
from supervisor.gossip.engine import driver
from supervisor.gossip.engine.core.node import Node
from supervisor.gossip.engine.driver import LENGTH_PREFIX, Driver
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.keys.keyring import Keyring
from supervisor.gossip.messages import (
    CloseStream,
    Effect,
    JournalNote,
    MemberChanged,
    MemberHealth,
    OpenStream,
    SendDatagram,
)
from supervisor.gossip.presets import LOCAL
from supervisor.gossip.records.records import Records
from supervisor.gossip.wire.codec import Codec
from supervisor.gossip.wire.sockets import Sockets, open_sockets
from tests.support.waiting import DEADLINE_S, until_async

WAIT_S = 60.0


@dataclass
class Member:
    """A running driver and the effects that it has reported."""

    driver: Driver
    effects: list[Effect] = field(default_factory=list)

    @property
    def node(self) -> Node:
        return self.driver.node

    def live_ids(self) -> set[bytes]:
        return {entry.id for entry in self.node.members.list_live_members()}


async def start_member(
    number: int,
    key: bytes | None = b"k" * 32,
    listen: str = "127.0.0.1",
    advertise: str = "",
    **options: Any,
) -> Member:
    """Start a member. `advertise` sets its advertised host if that differs from `listen`."""
    keyring = Keyring("ring" if key else "", key)
    sockets = open_sockets((listen, 0), is_encrypted=key is not None)
    rng = random.Random(number)
    node = Node(
        key=MemberKey(bytes([number]) * 32),
        generation=1,
        session=rng.randbytes(8),
        address=(advertise or listen, sockets.address[1]),
        name=f"host-{number}",
        ring=keyring.ring_id,
        preset=LOCAL,
        codec=Codec(keyring, rng.randbytes),
        rng=rng,
        records=Records(keyring.ring_id),
    )
    effects: list[Effect] = []
    driver = Driver(node, sockets, on_effect=effects.append, clock=clock.now, **options)
    await driver.start()
    return Member(driver, effects)


@asynccontextmanager
async def running_ring(count: int, **options: Any) -> AsyncIterator[list[Member]]:
    """Start `count` members that join through the first member."""
    members = [await start_member(number, **options) for number in range(1, count + 1)]
    for member in members[1:]:
        member.driver.execute_effects(
            member.node.join([members[0].node.members.me.address], clock.now())
        )
    try:
        yield members
    finally:
        for member in members:
            await member.driver.close()


@pytest.mark.asyncio
@pytest.mark.parametrize("key", [b"k" * 32, None])
async def test_members_form_a_ring_from_one_address_and_replicate_records(
    key: bytes | None,
) -> None:
    async with running_ring(4, key=key) as members:
        await until_async(
            "the ring has formed", lambda: all(len(member.live_ids()) == 4 for member in members)
        )
        record = members[1].node.draft(
            "group/web.default/config", b"port = 1", expect=None, now=clock.now()
        )
        members[1].driver.execute_effects(members[1].node.adopt(record, clock.now()))
        await until_async(
            "the record has spread",
            lambda: all(member.node.records.get(record.key) == record for member in members),
        )


@pytest.mark.asyncio
async def test_a_document_larger_than_a_datagram_goes_over_a_stream() -> None:
    """The document has the maximum file size."""
    body = random.Random(1).randbytes(128 * 1024)
    async with running_ring(3) as members:
        await until_async(
            "the ring has formed", lambda: all(len(member.live_ids()) == 3 for member in members)
        )
        record = members[2].node.draft(
            "group/web.default/file/logo", body, expect=None, now=clock.now()
        )
        members[2].driver.execute_effects(members[2].node.adopt(record, clock.now()))
        await until_async(
            "the record has spread",
            lambda: all(member.node.records.get(record.key) == record for member in members),
        )


@pytest.mark.slow
@pytest.mark.asyncio
async def test_silent_member_becomes_dead_and_leaving_member_becomes_departed() -> None:
    async with running_ring(4) as members:
        await until_async(
            "the ring has formed",
            lambda: all(len(observer.live_ids()) == 4 for observer in members),
        )
        departed, lost, *others = members
        departed.driver.execute_effects(departed.node.depart(clock.now()))
        await departed.driver.close()
        await lost.driver.close()

        def get_health(observer: Member, subject: Member) -> MemberHealth | None:
            entry = observer.node.members.get(subject.node.members.me.id)
            return entry.health if entry is not None else None

        await until_async(
            "the lost member is dead",
            lambda: all(get_health(observer, lost) is MemberHealth.DEAD for observer in others),
        )
        await until_async(
            "the other member has departed",
            lambda: all(
                get_health(observer, departed) is MemberHealth.DEPARTED for observer in others
            ),
        )
        assert any(
            isinstance(effect, MemberChanged)
            and effect.health is MemberHealth.DEAD
            and effect.reason
            for effect in others[0].effects
        )


@pytest.mark.asyncio
async def test_a_host_without_the_key_learns_and_changes_nothing() -> None:
    async with running_ring(2) as members:
        await until_async(
            "the ring has formed", lambda: all(len(member.live_ids()) == 2 for member in members)
        )
        stranger = await start_member(9, key=b"x" * 32)
        stranger.driver.execute_effects(
            stranger.node.join([member.driver.address for member in members], clock.now())
        )
        await until_async(
            "the key is refused",
            lambda: all(member.node.counters.get("refused key", 0) > 0 for member in members),
        )
        assert len(stranger.live_ids()) == 1
        assert all(len(member.live_ids()) == 2 for member in members)
        await stranger.driver.close()


@pytest.mark.asyncio
async def test_garbage_datagrams_and_frames_are_counted_and_ignored() -> None:
    async with running_ring(2) as members:
        await until_async(
            "the ring has formed", lambda: all(len(member.live_ids()) == 2 for member in members)
        )
        target = members[0]
        rng = random.Random(7)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            for size in (0, 1, 3, 44, 60, 200, 1400, 1401, 9000):
                udp.sendto(rng.randbytes(size), target.driver.address)
        # The frames are missing, too long, truncated, invalid and empty.
        for data in (
            b"",
            b"\xff\xff\xff\xff",
            LENGTH_PREFIX.pack(10) + b"short",
            LENGTH_PREFIX.pack(5) + b"rubbi",
            LENGTH_PREFIX.pack(0),
        ):
            _, writer = await asyncio.open_connection(*target.driver.address)
            writer.write(data)
            writer.close()
            await writer.wait_closed()
        await until_async(
            "the long frame is dropped", lambda: target.driver.drops["frame too long"] >= 1
        )
        await until_async(
            "the invalid messages are counted",
            lambda: (
                sum(
                    count
                    for reason, count in target.node.counters.items()
                    if reason.startswith("refused")
                )
                >= 8
            ),
        )
        assert all(len(member.live_ids()) == 2 for member in members)


@pytest.mark.asyncio
async def test_ipv4_and_ipv6_members_form_one_ring() -> None:
    """A member that listens on [::] accepts both families."""
    members = [
        await start_member(1, listen="::", advertise="127.0.0.1"),
        await start_member(2),
        await start_member(3, listen="::", advertise="::1"),
    ]
    for member in members[1:]:
        member.driver.execute_effects(
            member.node.join([("127.0.0.1", members[0].driver.address[1])], clock.now())
        )
    await until_async(
        "the ring has formed",
        lambda: all(len(member.live_ids()) == 3 for member in (members[0], members[2])),
    )
    body = bytes(100 * 1024)
    record = members[2].node.draft(
        "group/web.default/file/logo", body, expect=None, now=clock.now()
    )
    members[2].driver.execute_effects(members[2].node.adopt(record, clock.now()))
    await until_async(
        "the record has spread", lambda: members[0].node.records.get(record.key) == record
    )
    for member in members:
        await member.driver.close()


@pytest.mark.asyncio
async def test_unencrypted_ring_rejects_non_loopback_sources() -> None:
    """This applies even if routing delivers the packet to a loopback address."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect(("192.0.2.1", 9))
        own_ip = probe.getsockname()[0]
    if own_ip.startswith("127."):
        pytest.skip("this host has loopback only")
    target = await start_member(1, key=None)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.bind((own_ip, 0))
        udp.sendto(b"x" * 60, target.driver.address)
    await until_async(
        "the datagram is dropped", lambda: target.driver.drops["plain text from elsewhere"] == 1
    )
    _, writer = await asyncio.open_connection(*target.driver.address, local_addr=(own_ip, 0))
    await until_async("the stream is refused", lambda: target.driver.drops["stream refused"] == 1)
    writer.transport.abort()
    assert target.node.counters["received"] == 0
    await target.driver.close()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_silent_connections_release_their_slots_after_a_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Connections beyond the limit are refused immediately.

    Members can connect after the timeout.
    """
    monkeypatch.setattr(driver, "FIRST_FRAME_TIMEOUT_S", 2.0)
    async with running_ring(1) as (target,), contextlib.AsyncExitStack() as stack:
        readers: list[asyncio.StreamReader] = []
        # On a busy machine, early connections may time out before the last opens, so repeat.
        while target.driver.drops["stream refused"] < 3:
            opened = await asyncio.gather(
                *(
                    asyncio.open_connection(*target.driver.address)
                    for _ in range(RING_STREAMS_MAX + 3)
                )
            )
            for reader, writer in opened:
                stack.callback(writer.transport.abort)
                readers.append(reader)
            await asyncio.sleep(0)
        async with asyncio.timeout(WAIT_S):
            for reader in readers:
                with contextlib.suppress(ConnectionError):
                    assert await reader.read() == b""
        other = await start_member(2)
        stack.push_async_callback(other.driver.close)
        other.driver.execute_effects(other.node.join([target.driver.address], clock.now()))
        await until_async(
            "the other member has joined",
            lambda: (
                len(target.live_ids()) == len(other.live_ids()) == 2
                and target.node.counters["streams answer"] > RING_STREAMS_MAX
            ),
        )


@pytest.mark.asyncio
async def test_send_errors_are_counted_and_later_effects_still_run() -> None:
    """The failures are a wrong address family, an oversized datagram, port 0 and a reserved
    address.
    """
    sender = await start_member(1)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as receiver:
        receiver.bind(("127.0.0.1", 0))
        receiver.settimeout(WAIT_S)
        address = receiver.getsockname()
        undeliverable = [
            SendDatagram(("::1", 9), b"x"),
            SendDatagram(address, bytes(70_000)),
            SendDatagram(("127.0.0.1", 0), b"x"),
            SendDatagram(("240.0.0.1", 9), b"x"),
        ]
        sender.driver.execute_effects([*undeliverable, SendDatagram(address, b"heard")])
        assert receiver.recv(100) == b"heard"
    assert sum(
        count for reason, count in sender.driver.drops.items() if reason.startswith("send ")
    ) == len(undeliverable)
    assert sender.driver.drops["send EMSGSIZE"] == 1
    await sender.driver.close()


@pytest.mark.asyncio
async def test_closing_a_connecting_stream_cancels_the_connection() -> None:
    """This happens when the probe that needed the stream has finished."""
    caller = await start_member(1)
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as full_listener:
        full_listener.bind(("127.0.0.1", 0))
        full_listener.listen(0)
        # Fill the backlog, so that later connections block.
        with socket.create_connection(full_listener.getsockname()):
            caller.driver.execute_effects(
                [
                    # 91 and 92 are arbitrary stream IDs.
                    OpenStream(91, full_listener.getsockname()),
                    OpenStream(92, full_listener.getsockname()),
                ]
            )
            # There is one task for each stream and one for the test.
            await until_async("the tasks have started", lambda: len(asyncio.all_tasks()) >= 3)
            caller.driver.execute_effects([CloseStream(91), CloseStream(92)])
            await until_async("the tasks have finished", lambda: len(asyncio.all_tasks()) == 1)
    assert not caller.driver.drops
    await caller.driver.close()


@pytest.mark.asyncio
async def test_a_stream_that_is_accepted_while_the_driver_closes_is_closed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The reader task is cancelled before it starts, so it cannot close the stream itself."""
    target = await start_member(1)
    original, closing = Node.accept_stream, []

    def accepted(node: Node, caller: tuple[str, int], now: float) -> tuple[int, list[Effect]]:
        closing.append(asyncio.get_running_loop().create_task(target.driver.close()))
        return original(node, caller, now)

    monkeypatch.setattr(Node, "accept_stream", accepted)
    reader, writer = await asyncio.open_connection(*target.driver.address)
    async with asyncio.timeout(WAIT_S):
        with contextlib.suppress(ConnectionError):
            assert await reader.read() == b""
    await closing[0]
    writer.close()


@pytest.mark.asyncio
async def test_stream_claimed_by_the_visit_callback_frees_its_gossip_slot() -> None:
    """The callback recognizes another protocol by its first frame.

    The test opens more such streams than gossip allows.
    """

    def visit(
        data: bytes, _: Any, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> Any:
        return echo(reader, writer) if data == b"hello" else None

    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(await reader.readexactly(3))
        writer.close()

    target = await start_member(1, visit=visit)
    try:
        opened = []
        for _ in range(RING_STREAMS_MAX + 3):
            reader, writer = await asyncio.open_connection(*target.driver.address)
            writer.write(LENGTH_PREFIX.pack(5) + b"hello")
            opened.append((reader, writer))
            await until_async("all streams are closed", lambda: not target.driver._streams)
        async with asyncio.timeout(WAIT_S):
            for reader, writer in opened:
                writer.write(b"abc")
                assert await reader.read() == b"abc"
                writer.close()
        assert "refused magic" not in target.node.counters
        reader, writer = await asyncio.open_connection(*target.driver.address)
        # A stream that the callback does not claim is treated as invalid gossip and closed.
        writer.write(LENGTH_PREFIX.pack(5) + b"other")
        async with asyncio.timeout(WAIT_S):
            assert await reader.read() == b""
        writer.close()
    finally:
        await target.driver.close()


@pytest.mark.asyncio
async def test_a_connection_that_was_just_accepted_is_closed_with_the_driver() -> None:
    """A plain asyncio server would leak this socket."""
    target = await start_member(1)
    with socket.create_connection(target.driver.address) as client:
        client.settimeout(DEADLINE_S)
        # Let the loop notice the connection, so that it is accepted just before the close.
        await asyncio.sleep(0)
        await asyncio.get_running_loop().create_task(target.driver.close())
        with contextlib.suppress(ConnectionResetError):
            assert await asyncio.to_thread(client.recv, 1) == b""


@pytest.mark.asyncio
async def test_effects_added_by_a_callback_run_after_the_queued_effects() -> None:
    topics: list[str] = []
    sender = await start_member(1)

    def on_effect(effect: Effect) -> None:
        assert isinstance(effect, JournalNote)
        topics.append(effect.topic)
        if effect.topic == "a":
            sender.driver.execute_effects([JournalNote("c", "")])

    sender.driver._on_effect = on_effect
    sender.driver.execute_effects([JournalNote("a", ""), JournalNote("b", "")])
    assert topics == ["a", "b", "c"]
    await sender.driver.close()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_exception_in_a_tick_is_reported_and_ticking_continues(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The retry timer is set before the node is called, so the driver neither stalls nor spins."""
    monkeypatch.setattr(driver, "TICK_RETRY_S", 0.05)
    contexts: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: contexts.append(context))
    original, pending_failures = Node.tick, [True]

    def tick(node: Node, now: float) -> list[Effect]:
        if pending_failures:
            pending_failures.pop()
            raise ZeroDivisionError
        return original(node, now)

    monkeypatch.setattr(Node, "tick", tick)
    async with running_ring(2) as members:
        await until_async(
            "every member has probed",
            lambda: all(member.node.counters["probes"] > 0 for member in members),
        )
    assert [type(context["exception"]) for context in contexts] == [ZeroDivisionError]


@pytest.mark.slow
@pytest.mark.asyncio
async def test_new_member_syncs_a_ring_of_maximum_size() -> None:
    """The ring holds 30 MB of documents."""
    async with running_ring(2) as members:
        await until_async(
            "the ring has formed", lambda: all(len(member.live_ids()) == 2 for member in members)
        )
        rng = random.Random(5)
        for number in range(240):
            author = members[0]
            record = author.node.draft(
                f"group/g{number}.default/file/f",
                rng.randbytes(127 * 1024),
                expect=None,
                now=clock.now(),
            )
            author.driver.execute_effects(author.node.adopt(record, clock.now()))
        newcomer = await start_member(3)
        newcomer.driver.execute_effects(
            newcomer.node.join([members[0].driver.address], clock.now())
        )
        await until_async(
            "the newcomer has all records",
            lambda: newcomer.node.records.digest == members[0].node.records.digest,
        )
        assert not newcomer.driver.drops
        await newcomer.driver.close()


class RecordingSocket:
    """A fake socket that records the destinations of datagrams."""

    family = socket.AF_INET

    def __init__(self) -> None:
        self.sent: list[tuple[str, int]] = []

    def sendto(self, _: bytes, to: tuple[str, int]) -> None:
        self.sent.append(to)


@pytest.mark.asyncio
async def test_member_that_advertises_loopback_talks_only_to_its_own_host() -> None:
    """Another host would resolve the loopback address to itself."""
    keyring, outside, recorder = Keyring("ring", b"k" * 32), ("192.0.2.9", 9638), RecordingSocket()
    node = Node(
        key=MemberKey(bytes(32)),
        generation=1,
        session=bytes(8),
        address=("127.0.0.1", 9638),
        name="h1",
        ring=keyring.ring_id,
        preset=LOCAL,
        codec=Codec(keyring, random.Random(1).randbytes),
        rng=random.Random(1),
        records=Records(keyring.ring_id),
    )
    driver = Driver(
        node,
        Sockets(recorder, recorder, node.members.me.address, is_encrypted=True),
        on_effect=lambda _: None,
        clock=clock.now,
    )  # type: ignore[arg-type]
    driver.execute_effects([SendDatagram(outside, b""), SendDatagram(("127.0.0.1", 1), b"")])
    assert recorder.sent == [("127.0.0.1", 1)]
    assert driver._is_admitted(outside, clock.now()) is False
    driver.change_address("192.0.2.7")
    driver.execute_effects([SendDatagram(outside, b"")])
    assert recorder.sent[-1] == outside
    assert driver._is_admitted(outside, clock.now()) is True


@pytest.mark.slow
@pytest.mark.asyncio
async def test_an_answered_probe_leaves_no_timer_for_its_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A leftover timer would wake the driver well before the node's next deadline."""
    early_s, tick = [], Driver._tick

    def recording_tick(self: Driver) -> None:
        early_s.append(self.node.deadline() - clock.now())
        tick(self)

    monkeypatch.setattr(Driver, "_tick", recording_tick)
    async with running_ring(2):
        await asyncio.sleep(3 * LOCAL.period_s)
    assert early_s
    assert max(early_s) <= driver.EARLY_TIMER_TOLERANCE_S + 0.001
