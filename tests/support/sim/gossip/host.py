"""A simulated host that runs the production gossip `Node`, with its own disk and clock.

A `Node` does no I/O. The host passes datagrams, stream events and the time to it, and executes the
effects that it returns, in order.

A host can be paused, be short of CPU, have a drifting clock, crash with or without its disk, and
restart. faults.py decides when this happens. The disk holds what the production store writes: the
member key, the generation (a boot counter), other members' announcements, and documents.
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
from tests.support.sim.network import StreamEnd

if TYPE_CHECKING:
    from tests.support.sim.gossip.ring import Ring

# The number of datagrams buffered for a stalled process. Linux's default is 212,992 bytes.
SOCKET_BUFFER: Final = 250
REJOIN_S: Final = 3.0  # The interval between join attempts.
SPIN_MAX: Final = 50  # A node is in a busy loop after this many ticks without progress.

Listener = Callable[["Host", str, Any, list[Effect]], None]


class ProcessState(IntEnum):
    """The state of a host's process."""

    DOWN = 0
    UP = 1
    PAUSED = 2


@dataclass(slots=True, kw_only=True)
class Disk:
    """The data that survives a restart."""

    seed: bytes  # The seed of the member key.
    generation: int = 0
    announcements: tuple[Announcement, ...] = ()
    documents: tuple[Record, ...] = ()
    # The facts that its services would publish again after a restart.
    facts: dict[str, bytes] = field(default_factory=dict)


class Host:
    """One process of one member at one address."""

    __slots__ = (
        "_deaf",
        "_inbox",
        "_listeners",
        "_ready_at",
        "_spin_count",
        "_timer",
        "address",
        "cloned",
        "codec",
        "disk",
        "id",
        "key",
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
        "state",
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
        self.state = ProcessState.DOWN
        self.silent = False  # Whether the machine is powered off.
        self.rate = 1.0  # The speed of the local clock relative to virtual time.
        self.zero = 0.0  # The local time at the start of the simulation.
        self.slow_s = 0.0  # The longest time that an event waits for the CPU.
        self.starts = 0
        self.retired = False  # Whether the host is permanently out of service.
        self.id: MemberId = b""  # The ID of the most recent process.
        self.cloned = 0  # How often the host has given up its identity because of a clone.
        self.stream_ends: dict[int, tuple[StreamEnd, StreamEnd]] = {}
        self._inbox: deque[tuple[Callable[..., None], tuple[Any, ...]]] = deque()
        self._ready_at = 0.0  # The time at which the CPU becomes free.
        self._timer = float("inf")  # Virtual time of the scheduled tick.
        self._listeners = ring.listeners
        self._spin_count = 0
        self._deaf = False
        # `start` creates the node, which is not used before then.
        self.node: Node = None  # type: ignore[assignment]

    @property
    def listening(self) -> bool:
        return self.state is not ProcessState.DOWN

    def clock(self) -> float:
        """Return the time on the host's local clock."""
        return self.zero + self.world.now * self.rate

    # --- Process lifecycle

    def prepare(self, known: Iterable[Announcement] | None = None) -> None:
        """Increment the generation on disk, and create a node from the disk's contents."""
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
            session=self.world.rng.randbytes(8),
            address=self.address,
            name=self.name,
            ring=ring.id,
            preset=ring.preset,
            codec=self.codec,
            rng=self.world.rng,
            records=records,
            verify=ring.verify,
            previous_peers=self.disk.announcements if known is None else known,
        )

    def start(self, known: Iterable[Announcement] | None = None) -> None:
        """Start the process, publish its facts, contact other members."""
        assert self.state is ProcessState.DOWN, f"{self.name} is already running"
        self.prepare(known)
        self.begin()

    def begin(self) -> None:
        """Start the prepared node."""
        self.state = ProcessState.UP
        self.silent = False
        self.network.hosts[self.address] = self
        self._inbox.clear()
        self._ready_at = 0.0
        self._timer = float("inf")
        self.execute_effects("start", None, self.node.start(self.clock()))
        if self.disk.facts:
            self.publish(self.disk.facts)
        self._join_if_alone(self.starts)

    def _join_if_alone(self, start_count: int) -> None:
        """Contact the initial peers while no member is alive. A ring must otherwise heal itself."""
        if self.state is ProcessState.DOWN or start_count != self.starts:
            return
        if self.state is ProcessState.UP and self.peers and not self.node.members.live_peers:
            self.execute_effects("join", None, self.node.join(sorted(self.peers), self.clock()))
        self.world.after(REJOIN_S, self._join_if_alone, start_count)

    def join(self, addresses: Iterable[Address]) -> None:
        self.execute_effects("join", None, self.node.join(list(addresses), self.clock()))

    def save(self) -> None:
        """Write the node's members and documents to the disk."""
        node = self.node
        self.disk.announcements = tuple(
            member.announcement for member in node.members if member is not node.members.me
        )
        keys = [key for prefix in ("group/", "ring/") for key in node.records.keys(prefix)]
        self.disk.documents = tuple(
            record for key in sorted(keys) for record in node.records.history(key)
        )

    def copy_disk(self) -> Disk:
        """Return a backup of the disk."""
        if self.state is not ProcessState.DOWN:
            self.save()
        return copy.deepcopy(self.disk)

    def crash(self, *, keep: bool = True, silent: bool = False) -> None:
        """Kill the process, and power off the machine if `silent` is set.

        If `keep` is false, the disk is lost and the host restarts as a new member.
        """
        assert self.state is not ProcessState.DOWN, f"{self.name} is not running"
        self.save()
        self.state = ProcessState.DOWN
        self.silent = silent
        self._inbox.clear()
        self._close_streams()
        if not keep:
            self.disk = Disk(seed=self.world.rng.randbytes(32), facts=self.disk.facts)
        self.ring.notify(self, "crash", None, [])

    def _close_streams(self) -> None:
        for near, far in self.stream_ends.values():
            near.host = None
            if not self.silent:
                self.network.write(near, far, None)
        self.stream_ends.clear()

    def pause(self, *, deaf: bool = False) -> None:
        """Suspend the process. Datagrams are buffered, or dropped if `deaf` is set."""
        assert self.state is ProcessState.UP, f"{self.name} is not running"
        self.state = ProcessState.PAUSED
        self._deaf = deaf

    def resume(self) -> None:
        """Resume the process, handling buffered input before timers as an event loop does."""
        assert self.state is ProcessState.PAUSED, f"{self.name} is not paused"
        self.state = ProcessState.UP
        waiting, self._inbox = self._inbox, deque()
        for call, args in waiting:
            call(*args)
        self._tick_if_due()

    def starve(self, run_s: float, stall_s: float, seconds: float, *, deaf: bool = False) -> None:
        """Simulate an overloaded CPU for `seconds`, by alternately stalling and running."""
        self._stall(run_s, stall_s, self.world.now + seconds, deaf)

    def _stall(self, run_s: float, stall_s: float, deadline: float, deaf: bool) -> None:
        if self.world.now >= deadline:
            return
        if self.state is ProcessState.UP:
            self.pause(deaf=deaf)
            self.world.after(stall_s, self._resume_if_paused)
        self.world.after(stall_s + run_s, self._stall, run_s, stall_s, deadline, deaf)

    def _resume_if_paused(self) -> None:
        if self.state is ProcessState.PAUSED:
            self.resume()

    # --- Inputs

    def _defer_or_drop(
        self, call: Callable[..., None], args: tuple[Any, ...], *, datagram: bool = False
    ) -> bool:
        """Queue or drop an event if the process cannot handle it now, and return True if so."""
        if self.state is ProcessState.DOWN:
            return True
        if self.state is ProcessState.PAUSED:
            if not datagram or (len(self._inbox) < SOCKET_BUFFER and not self._deaf):
                self._inbox.append((call, args))
            return True
        if self.slow_s and self.world.now < self._ready_at - 1e-9:
            if not datagram or len(self._inbox) < SOCKET_BUFFER:
                self._inbox.append((call, args))
            return True
        return False

    def receive(self, data: Any, source: Address) -> None:
        if (self.state is not ProcessState.UP or self.slow_s) and self._defer_or_drop(
            self.receive, (data, source), datagram=True
        ):
            return
        effects = self.node.receive(data, source, self.zero + self.world.now * self.rate)
        if effects or self._listeners or self.slow_s:
            self.execute_effects("receive", data, effects)
        else:  # A fast path for two thirds of the events of a large idle ring.
            due = self.node.deadline()
            if (due - self.zero) / self.rate < self._timer:
                self._set_timer()

    def accept(self, stream: tuple[StreamEnd, StreamEnd]) -> None:
        if self._defer_or_drop(self.accept, (stream,)):
            return
        number, effects = self.node.accept_stream((stream[0].address[0], 40_000), self.clock())
        if number < 0:
            self.network.refused(stream)
        else:
            self.stream_ends[number] = (stream[1], stream[0])
            self.network.accepted(stream, self, number)
        self.execute_effects("accepted", number, effects)

    def opened(self, number: int) -> None:
        if number not in self.stream_ends or self._defer_or_drop(self.opened, (number,)):
            return
        self.execute_effects("opened", number, self.node.on_stream_opened(number, self.clock()))

    def frame(self, number: int, data: bytes) -> None:
        if number not in self.stream_ends or self._defer_or_drop(self.frame, (number, data)):
            return
        self.execute_effects("frame", number, self.node.receive_frame(number, data, self.clock()))

    def closed(self, number: int) -> None:
        if number not in self.stream_ends or self._defer_or_drop(self.closed, (number,)):
            return
        del self.stream_ends[number]
        self.execute_effects("closed", number, self.node.on_stream_closed(number, self.clock()))

    def _wake(self, start_count: int, at: float) -> None:
        """Handle the timer that was set for `at`, unless it is obsolete."""
        if start_count != self.starts or at != self._timer:
            return
        self._timer = float("inf")
        if self.state is ProcessState.UP:
            self._tick_if_due()

    def _tick_if_due(self) -> None:
        if self.slow_s and self._defer_or_drop(self._tick_if_due, ()):
            return
        now, due = self.clock(), self.node.deadline()
        if now < due - 1e-6:
            self._set_timer()
        else:
            self.execute_effects("tick", None, self.node.tick(max(now, due)))
            self._spin_count = self._spin_count + 1 if self.node.deadline() <= due else 0
            assert self._spin_count < SPIN_MAX, f"{self.name} is in a busy loop"

    # --- Operations that the supervisor would request

    def publish(self, facts: dict[str, bytes]) -> None:
        """Publish all facts of this host."""
        self.disk.facts = dict(facts)
        self.execute_effects("publish", None, self.node.publish(facts, self.clock()))

    def apply(self, key: str, body: bytes | None, *, expect: int | None = None) -> Record:
        """Write a document: draft it, write it to disk, adopt it."""
        record = self.node.draft(key, body, expect=expect, now=self.clock())
        self.disk.documents = (*self.disk.documents, record)
        self.execute_effects("adopt", record, self.node.adopt(record, self.clock()))
        return record

    def depart(self) -> None:
        self.execute_effects("depart", None, self.node.depart(self.clock()))

    def dismiss(self, member: MemberId, why: str) -> None:
        record = self.node.draft_removal(member, why, self.clock())
        self.execute_effects("adopt", record, self.node.adopt(record, self.clock()))

    # --- Effects

    def execute_effects(self, event: str, payload: Any, effects: list[Effect]) -> None:
        """Carry out the node's effects in order, run the checkers, and schedule the next tick."""
        identity_loss_reason = ""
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
                identity_loss_reason = effect[0]
            else:
                self._execute_rare_effect(effect)
        if self._listeners:
            self.ring.notify(self, event, payload, effects)
        if identity_loss_reason:
            self._restart_as_new_member(identity_loss_reason)
            return
        if self.slow_s:
            self._ready_at = (
                max(self.world.now, self._ready_at) + self.slow_s * self.world.rng.random()
            )
            self.world.at(self._ready_at, self._process_next_event)
        self._set_timer()

    def _process_next_event(self) -> None:
        if (
            self.state is ProcessState.UP
            and self._inbox
            and self.world.now >= self._ready_at - 1e-9
        ):
            call, args = self._inbox.popleft()
            call(*args)
            if self._inbox and self.world.now >= self._ready_at - 1e-9:
                self.world.after(0.0, self._process_next_event)

    def _set_timer(self) -> None:
        at = (self.node.deadline() - self.zero) / self.rate
        if at < self._timer:
            if at < self.world.now:
                at = self.world.now
            self._timer = at
            self.world.at(at, self._wake, self.starts, at)

    def _execute_rare_effect(self, effect: Effect) -> None:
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
                self.world.after(0.0, self._advance_generation, self.starts, generation)
            case (
                SendDatagram()
                | MemberChanged()
                | JournalNote()
                | RecordAccepted()
                | MemberExpired()
                | IdentityLost()
            ):
                raise AssertionError("this effect belongs to the fast path")
            case _:
                assert_never(effect)

    def _advance_generation(self, start_count: int, generation: int) -> None:
        if start_count == self.starts and self.state is ProcessState.UP:
            self.execute_effects(
                "count on", None, self.node.advance_generation(generation, self.clock())
            )

    def _restart_as_new_member(self, reason: str) -> None:
        """Restart with a new key at the same address, after losing the identity to a clone."""
        self.cloned += 1
        self.save()
        self.state = ProcessState.DOWN
        self._close_streams()
        self.disk.seed = self.world.rng.randbytes(32)
        self.disk.generation = 0
        self.start()
