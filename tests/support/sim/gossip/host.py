"""A simulated host: one process with a production Node, its disk, its clock, and its speed.

It is the Node's driver: it passes datagrams, stream events and time to the Node and carries out its
effects, in order. It can be paused (datagrams wait in a limited socket buffer, are delivered
together, and the tick comes last), slow (events wait for the processor), have a fast or slow clock,
crash with or without its disk, and restart. The disk has what store.py writes: the key, the
generation counted before the first packet, announcements, documents. Not here: invariants
(checkers.py), the choice and time of faults (faults.py).
"""

from __future__ import annotations

import copy
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from enum import IntEnum
from typing import TYPE_CHECKING, Any, Final, assert_never

from supervisor.gossip.engine.core.node import Node
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.messages import (
    Address,
    Announcement,
    CloseStream,
    Effect,
    IdentityContested,
    IdentityLost,
    JournalNote,
    MemberChanged,
    MemberExpired,
    MemberId,
    OpenStream,
    Record,
    RecordAccepted,
    RemovedFromRing,
    SendDatagram,
    UnknownKey,
    WriteFrame,
)
from supervisor.gossip.records.records import Records
from supervisor.gossip.wire.codec import Codec
from tests.support.sim.gossip.codec import PlainCodec
from tests.support.sim.network import End

if TYPE_CHECKING:
    from tests.support.sim.gossip.ring import Ring

# datagrams that wait for a process that does not read: Linux has 212,992 bytes by default
SOCKET_BUFFER: Final = 250
REJOIN_S: Final = 3.0  # between attempts to contact any member
SPIN_MAX: Final = 50  # ticks at one time, after which a node counts as spinning

Listener = Callable[["Host", str, Any, list[Effect]], None]


class Life(IntEnum):
    """The state of a host's process."""

    DOWN = 0
    UP = 1
    PAUSED = 2


@dataclass(slots=True, kw_only=True)
class Disk:
    """The data that remains after the end of a process."""

    seed: bytes  # of the member key
    generation: int = 0
    announcements: tuple[Announcement, ...] = ()
    documents: tuple[Record, ...] = ()
    # the facts that its services would publish again after a restart
    facts: dict[str, bytes] = field(default_factory=dict)


class Host:
    """One process of one member at one address."""

    __slots__ = (
        "_deaf",
        "_inbox",
        "_listeners",
        "_ready_at",
        "_spun",
        "_timer",
        "address",
        "cloned",
        "codec",
        "disk",
        "id",
        "key",
        "life",
        "name",
        "network",
        "node",
        "peers",
        "rate",
        "retired",
        "ring",
        "silent",
        "slow_s",
        "starts",
        "stream_ends",
        "world",
        "zero",
    )  # fmt: skip

    def __init__(
        self,
        ring: Ring,
        name: str,
        address: Address,
        disk: Disk,
        codec: Codec | PlainCodec,
        peers: Iterable[Address] = (),
    ) -> None:
        self.ring = ring
        self.world = ring.world
        self.network = ring.network
        self.name = name
        self.address = address
        self.disk = disk
        self.codec = codec
        self.peers = set(peers)
        self.life = Life.DOWN
        self.silent = False  # the whole host is gone, not only the process
        self.rate = 1.0  # seconds of its clock in a second of virtual time
        self.zero = 0.0  # its clock at the start of the simulation
        self.slow_s = 0.0  # maximum wait of an event for the processor
        self.starts = 0
        self.retired = False  # it will not be restarted
        self.id: MemberId = b""  # of the present or last process
        self.cloned = 0  # number of lost identities
        self.stream_ends: dict[int, tuple[End, End]] = {}
        self._inbox: deque[tuple[Callable[..., None], tuple[Any, ...]]] = deque()
        self._ready_at = 0.0  # time when the processor is free
        self._timer = float("inf")  # virtual time of the scheduled tick
        self._listeners = ring.listeners
        self._spun = 0
        self._deaf = False
        # made by `start`; a host without a process is asked for nothing
        self.node: Node = None  # type: ignore[assignment]

    @property
    def listening(self) -> bool:
        return self.life is not Life.DOWN

    def clock(self) -> float:
        """The host's own clock."""
        return self.zero + self.world.now * self.rate

    # --- start and end

    def prepare(self, known: Iterable[Announcement] | None = None) -> None:
        """Create a process: count the generation on disk, then create the node from the disk."""
        self.disk.generation += 1
        self.starts += 1
        ring = self.ring
        records = Records(ring.id, ring.verify)
        for record in self.disk.documents:
            records.merge(record)
        self.key = key = MemberKey(self.disk.seed)
        self.id = key.id
        self.node = Node(
            key=key,
            generation=self.disk.generation,
            session=self.world.chance.randbytes(8),
            address=self.address,
            name=self.name,
            ring=ring.id,
            preset=ring.preset,
            codec=self.codec,
            rng=self.world.chance,
            records=records,
            verify=ring.verify,
            previous_peers=self.disk.announcements if known is None else known,
        )

    def start(self, known: Iterable[Announcement] | None = None) -> None:
        """Start the process, publish its facts, contact other members."""
        assert self.life is Life.DOWN, f"{self.name} runs"
        self.prepare(known)
        self.begin()

    def begin(self) -> None:
        """Start the prepared node."""
        self.life = Life.UP
        self.silent = False
        self.network.hosts[self.address] = self
        self._inbox.clear()
        self._ready_at = 0.0
        self._timer = float("inf")
        self.act("start", None, self.node.start(self.clock()))
        if self.disk.facts:
            self.publish(self.disk.facts)
        self._look_for_others(self.starts)

    def _look_for_others(self, start: int) -> None:
        """Discovery, only while there is no other member: a ring must heal without it."""
        if self.life is Life.DOWN or start != self.starts:
            return
        if self.life is Life.UP and self.peers and not self.node.members.live_peers:
            self.act("join", None, self.node.join(sorted(self.peers), self.clock()))
        self.world.after(REJOIN_S, self._look_for_others, start)

    def join(self, addresses: Iterable[Address]) -> None:
        self.act("join", None, self.node.join(list(addresses), self.clock()))

    def save(self) -> None:
        """Write the node's members and documents to the disk."""
        node = self.node
        self.disk.announcements = tuple(
            each.announcement for each in node.members if each is not node.members.me
        )
        keys = [key for prefix in ("group/", "ring/") for key in node.records.keys(prefix)]
        self.disk.documents = tuple(
            record for key in sorted(keys) for record in node.records.history(key)
        )

    def copied_disk(self) -> Disk:
        """The disk as a backup, a snapshot or an image has it."""
        if self.life is not Life.DOWN:
            self.save()
        return copy.deepcopy(self.disk)

    def crash(self, *, keep: bool = True, silent: bool = False) -> None:
        """End the process without notice; `silent`: the host, too. Without `keep` the disk is lost,
        and the host returns as a new member.
        """
        assert self.life is not Life.DOWN, f"{self.name} does not run"
        self.save()
        self.life = Life.DOWN
        self.silent = silent
        self._inbox.clear()
        self._hang_up()
        if not keep:
            self.disk = Disk(seed=self.world.chance.randbytes(32), facts=self.disk.facts)
        self.ring.notify(self, "crash", None, [])

    def _hang_up(self) -> None:
        for near, far in self.stream_ends.values():
            near.host = None
            if not self.silent:
                self.network.write(near, far, None)
        self.stream_ends.clear()

    def pause(self, *, deaf: bool = False) -> None:
        """Stop the process; `deaf`: the machine sleeps, and datagrams to it are lost."""
        assert self.life is Life.UP, f"{self.name} does not run"
        self.life = Life.PAUSED
        self._deaf = deaf

    def resume(self) -> None:
        """Continue: first the received datagrams, then the timers, as in an event loop."""
        assert self.life is Life.PAUSED, f"{self.name} is not paused"
        self.life = Life.UP
        waiting, self._inbox = self._inbox, deque()
        for call, args in waiting:
            call(*args)
        self._tick_if_due()

    def starve(self, run_s: float, stall_s: float, seconds: float, *, deaf: bool = False) -> None:
        """Alternate between running for `run_s` and stalling for `stall_s`, for `seconds`: an
        overloaded processor.
        """
        self._stall(run_s, stall_s, self.world.now + seconds, deaf)

    def _stall(self, run_s: float, stall_s: float, until: float, deaf: bool) -> None:
        if self.world.now >= until:
            return
        if self.life is Life.UP:
            self.pause(deaf=deaf)
            self.world.after(stall_s, self._go_on)
        self.world.after(stall_s + run_s, self._stall, run_s, stall_s, until, deaf)

    def _go_on(self) -> None:
        if self.life is Life.PAUSED:
            self.resume()

    # --- inputs

    def _later(
        self, call: Callable[..., None], args: tuple[Any, ...], *, datagram: bool = False
    ) -> bool:
        """Whether the event has to wait, or is lost."""
        if self.life is Life.DOWN:
            return True
        if self.life is Life.PAUSED:
            if not datagram or (len(self._inbox) < SOCKET_BUFFER and not self._deaf):
                self._inbox.append((call, args))
            return True
        if self.slow_s and self.world.now < self._ready_at - 1e-9:
            if not datagram or len(self._inbox) < SOCKET_BUFFER:
                self._inbox.append((call, args))
            return True
        return False

    def receive(self, data: Any, source: Address) -> None:
        if (self.life is not Life.UP or self.slow_s) and self._later(
            self.receive, (data, source), datagram=True
        ):
            return
        effects = self.node.receive(data, source, self.zero + self.world.now * self.rate)
        if effects or self._listeners or self.slow_s:
            self.act("receive", data, effects)
        else:  # a fast path for two thirds of the events of a large idle ring
            due = self.node.deadline()
            if (due - self.zero) / self.rate < self._timer:
                self._set_timer()

    def accept(self, stream: tuple[End, End]) -> None:
        if self._later(self.accept, (stream,)):
            return
        number, effects = self.node.accept_stream((stream[0].address[0], 40_000), self.clock())
        if number < 0:
            self.network.refused(stream)
        else:
            self.stream_ends[number] = (stream[1], stream[0])
            self.network.accepted(stream, self, number)
        self.act("accepted", number, effects)

    def opened(self, number: int) -> None:
        if number not in self.stream_ends or self._later(self.opened, (number,)):
            return
        self.act("opened", number, self.node.on_stream_opened(number, self.clock()))

    def frame(self, number: int, data: bytes) -> None:
        if number not in self.stream_ends or self._later(self.frame, (number, data)):
            return
        self.act("frame", number, self.node.receive_frame(number, data, self.clock()))

    def closed(self, number: int) -> None:
        if number not in self.stream_ends or self._later(self.closed, (number,)):
            return
        del self.stream_ends[number]
        self.act("closed", number, self.node.on_stream_closed(number, self.clock()))

    def _wake(self, start: int, at: float) -> None:
        """The timer for `at` has expired."""
        if start != self.starts or at != self._timer:
            return
        self._timer = float("inf")
        if self.life is Life.UP:
            self._tick_if_due()

    def _tick_if_due(self) -> None:
        if self.slow_s and self._later(self._tick_if_due, ()):
            return
        now, due = self.clock(), self.node.deadline()
        if now < due - 1e-6:
            self._set_timer()
        else:
            self.act("tick", None, self.node.tick(max(now, due)))
            self._spun = self._spun + 1 if self.node.deadline() <= due else 0
            assert self._spun < SPIN_MAX, f"{self.name} asks to be woken at once for ever"

    # --- requests of its own supervisor

    def publish(self, facts: dict[str, bytes]) -> None:
        """Publish all facts of this host."""
        self.disk.facts = dict(facts)
        self.act("publish", None, self.node.publish(facts, self.clock()))

    def apply(self, key: str, body: bytes | None, *, expect: int | None = None) -> Record:
        """Write a document: draft it, write it to disk, adopt it."""
        record = self.node.draft(key, body, expect=expect, now=self.clock())
        self.disk.documents = (*self.disk.documents, record)
        self.act("adopt", record, self.node.adopt(record, self.clock()))
        return record

    def depart(self) -> None:
        self.act("depart", None, self.node.depart(self.clock()))

    def dismiss(self, member: MemberId, why: str) -> None:
        record = self.node.draft_removal(member, why, self.clock())
        self.act("adopt", record, self.node.adopt(record, self.clock()))

    # --- effects

    def act(self, verb: str, what: Any, effects: list[Effect]) -> None:
        """Carry out the node's effects in order, run the checkers, and schedule the next tick."""
        lost = ""
        for effect in effects:
            kind = type(effect)
            if kind is SendDatagram:
                self.network.send(self.address, effect[0], effect[1])
            elif (
                kind is MemberChanged
                or kind is JournalNote
                or kind is RecordAccepted
                or kind is MemberExpired
            ):
                pass
            elif kind is IdentityLost:
                lost = effect[0]
            else:
                self._transfer(effect)
        if self._listeners:
            self.ring.notify(self, verb, what, effects)
        if lost:
            self._begin_again(lost)
            return
        if self.slow_s:
            self._ready_at = (
                max(self.world.now, self._ready_at) + self.slow_s * self.world.chance.random()
            )
            self.world.at(self._ready_at, self._next_of_queue)
        self._set_timer()

    def _next_of_queue(self) -> None:
        if self.life is Life.UP and self._inbox and self.world.now >= self._ready_at - 1e-9:
            call, args = self._inbox.popleft()
            call(*args)
            if self._inbox and self.world.now >= self._ready_at - 1e-9:
                self.world.after(0.0, self._next_of_queue)

    def _set_timer(self) -> None:
        at = (self.node.deadline() - self.zero) / self.rate
        if at < self._timer:
            if at < self.world.now:
                at = self.world.now
            self._timer = at
            self.world.at(at, self._wake, self.starts, at)

    def _transfer(self, effect: Effect) -> None:
        match effect:
            case OpenStream(stream, to):
                self.stream_ends[stream] = self.network.connect(self, stream, to)
            case WriteFrame(stream, data):
                if stream in self.stream_ends:
                    self.network.write(*self.stream_ends[stream], data)
            case CloseStream(stream):
                ends = self.stream_ends.pop(stream, None)
                if ends is not None:
                    self.network.close(*ends)
            case RemovedFromRing() | UnknownKey():
                pass
            case IdentityContested(generation):
                self.disk.generation = generation
                self.world.after(0.0, self._count_on, self.starts, generation)
            case (
                SendDatagram()
                | MemberChanged()
                | JournalNote()
                | RecordAccepted()
                | MemberExpired()
                | IdentityLost()
            ):
                raise AssertionError("handled where it is hot")
            case _:
                assert_never(effect)

    def _count_on(self, start: int, generation: int) -> None:
        if start == self.starts and self.life is Life.UP:
            self.act("count on", None, self.node.advance_generation(generation, self.clock()))

    def _begin_again(self, because: str) -> None:
        """The process has lost its identity: it becomes a new member, with a new key, at the same
        address.
        """
        self.cloned += 1
        self.save()
        self.life = Life.DOWN
        self._hang_up()
        self.disk.seed = self.world.chance.randbytes(32)
        self.disk.generation = 0
        self.start()
