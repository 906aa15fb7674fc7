"""Simulate leader elections with random faults.

    python -m tests.support.sim.lease_seeds --from 0 --count 5000 --jobs 2
    python -m tests.support.sim.lease_seeds --seed 17

A leader holds a time-limited lease from a majority of the voting hosts (the electorate). There must
never be two holders, fencing tokens must increase, and a leader must emerge after the faults.
Leaders keep writing notes, and none may read an older note than the last recorded one.

Electors exchange snapshots of their state, which can be late or lost. Clocks drift, processes pause
or crash, disks fill up, and the electorate changes by one member at a time. A paused process counts
as a holder if it would use its token on resuming. Leases last 8 s for every fifth seed, and 20 s
otherwise.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from copy import copy
from dataclasses import dataclass
from random import Random
from typing import Final

from supervisor.cluster.lease.core import lease
from supervisor.cluster.lease.core.lease import (
    LEASE_DRIFT,
    Electorate,
    Lease,
    LeaseOrders,
    Snapshot,
)
from supervisor.cluster.lease.core.note import Note
from supervisor.gossip.presets import LAN, LOCAL
from tests.support.sim.gossip.checkers import InvariantError
from tests.support.sim.seed_runner import main
from tests.support.sim.world import World

FAULT_PHASE_S: Final = 300.0
ELECTION_TIMEOUT_S: Final = 150.0


class Elector:
    """A voting host, with its disk, its process and the snapshots it has received."""

    def __init__(self, ring: ElectorGroup, name: str) -> None:
        self.ring, self.name = ring, name
        self.id = name.encode().ljust(16, b".")
        rng = ring.world.rng
        self.clock_rate = 1 + 0.98 * LEASE_DRIFT * rng.choice([-1.0, 1.0, rng.uniform(-1, 1)])
        self.clock_offset = rng.uniform(0, 1e6)
        self.disk = 0  # The highest promised round that is stored on disk.
        self.memory = (0, Note())  # The tiebreak and the note that are stored on disk.
        self.has_voted = False
        self.lease: Lease | None = None
        self.snapshots: dict[bytes, Snapshot] = {}
        self.received_sequences: dict[bytes, int] = {}
        self.sequence = 0
        self.paused = False
        self.suitability = rng.randrange(3)
        self.has_stale_electorate = False
        self.full_until = 0.0  # The disk rejects writes until this time.
        self.ineligible_reason = ""

    @property
    def up(self) -> bool:
        return self.lease is not None and not self.paused

    def local_time(self) -> float:
        return self.clock_offset + self.clock_rate * self.ring.world.now

    def start(self) -> None:
        if self.lease is None:
            self.lease = Lease(
                self.id,
                self.ring.electorate,
                promised=self.disk,
                now=self.local_time(),
                rng=self.ring.world.rng,
                fresh=not self.has_voted,
                tiebreak=self.memory[0],
                note=self.memory[1],
            )
            self.snapshots, self.received_sequences = {}, {}
            self.sequence += 1  # The snapshot of the new process replaces that of the last one.

    def crash(self) -> None:
        self.lease = None

    def tick(self) -> None:
        """Run one step of the protocol, persist any new promise, and publish the new state."""
        if self.lease is None or self.paused:
            return
        self.lease.adopt_electorate(self.ring.electorate_seen_by(self), self.local_time())
        alive = frozenset(
            other.id
            for other in self.ring.electors.values()
            if other is self or (other.up and not self.ring.are_partitioned(self, other))
        )
        before = copy(self.lease)
        if self.ring.eager:  # Request as often as possible, which must not affect safety.
            self.lease.next_request_at = (
                min(self.lease.next_request_at, self.local_time() - 60.0)
                if self.lease.cooldown_until <= self.local_time()
                else self.lease.next_request_at
            )
        self.lease.update(
            self.local_time(),
            self.snapshots,
            self.ring.orders,
            suitability=self.suitability,
            alive=alive,
            ineligible_reason=self.ineligible_reason,
        )
        # The text is the time. It changes every few seconds, whether or not it has been recorded.
        if self.get_token() in self.ring.granted:
            self.lease.write_note(str(int(self.ring.world.now / 3)), self.local_time(), 0)
        memory = (self.lease.state.tiebreak, self.lease.note)
        if (self.lease.state.promised, memory) != (self.disk, self.memory):
            if not self.can_write():
                # As in production, a failed write discards the update.
                self.lease = before
                return
            self.disk, self.has_voted, self.memory = self.lease.state.promised, True, memory
        self.ring.check()
        if note := self.lease.get_recorded_note(self.local_time(), self.snapshots):
            self.ring.recorded = note
        if self.lease.state != before.state:
            self.sequence += 1
            self.ring.publish(self)

    def can_write(self) -> bool:
        """Return whether the disk currently accepts writes."""
        return self.ring.world.now >= self.full_until

    def get_token(self) -> int | None:
        """Return the fencing token if this elector holds the lease according to its own clock."""
        return self.lease.get_held_token(self.local_time()) if self.lease is not None else None


class ElectorGroup:
    """All electors, and the network between them."""

    def __init__(self, seed: int, count: int) -> None:
        self.world = World(seed)
        rng = Random(seed)
        self.loss, self.delay_s = rng.choice([0.0, 0.1, 0.4]), rng.choice([0.05, 0.3, 1.0])
        self.eager = rng.random() < 0.5
        self.electors = {
            name: Elector(self, name) for name in (f"e{number}" for number in range(count))
        }
        self.electorate = Electorate(
            1,
            tuple(member.id for member in self.electors.values()),
            (LAN if seed % 5 else LOCAL).lease_s,
        )
        self.pending = self.electorate
        self.orders = LeaseOrders()
        self.sides: dict[str, int] = {}
        self.granted: dict[int, str] = {}
        self.highest_token = 0
        self.recorded = Note()
        self.lines: list[str] = []
        self.checks = 0
        for elector in self.electors.values():
            elector.start()
            self.world.after(rng.random(), self._tick, elector)
            self.world.after(rng.random(), self._resend_state, elector)

    def electorate_seen_by(self, elector: Elector) -> Electorate:
        return (
            self.electorate
            if elector.has_stale_electorate and self.pending is not self.electorate
            else self.pending
        )

    def _tick(self, elector: Elector) -> None:
        elector.tick()
        self.world.after(
            self.world.rng.uniform(0.1, 0.4) * (0.2 if self.eager else 1.0), self._tick, elector
        )

    def _resend_state(self, elector: Elector) -> None:
        """Resend the state periodically, so that lost updates eventually arrive."""
        if elector.up:
            self.publish(elector, is_reliable=True)
        self.world.after(self.world.rng.uniform(2, 6), self._resend_state, elector)

    def are_partitioned(self, one: Elector, other: Elector) -> bool:
        return self.sides.get(one.name, 0) != self.sides.get(other.name, 0)

    def publish(self, source: Elector, *, is_reliable: bool = False) -> None:
        assert source.lease is not None
        for other in self.electors.values():
            if other is not source and (is_reliable or self.world.rng.random() >= self.loss):
                delay_s = self.world.rng.expovariate(1 / self.delay_s)
                self.world.after(
                    delay_s, self._deliver, source, other, source.sequence, source.lease.state
                )

    def _deliver(self, source: Elector, other: Elector, number: int, snapshot: Snapshot) -> None:
        if (
            other.up
            and not self.are_partitioned(source, other)
            and number > other.received_sequences.get(source.id, -1)
        ):
            other.received_sequences[source.id], other.snapshots[source.id] = number, snapshot

    def check(self) -> None:
        """Check that there is at most one holder, and that tokens increase and are unique."""
        self.checks += 1
        holders = [
            (elector.name, token)
            for elector in self.electors.values()
            if (token := elector.get_token()) is not None
        ]
        if len(holders) > 1:
            raise InvariantError("one holder", f"{holders}")
        for name, token in holders:
            if token not in self.granted:
                self.lines.append(f"{self.world.now:8.2f} {name} holds {token}")
                if token < self.highest_token:
                    raise InvariantError(
                        "tokens only grow", f"{name} holds {token} after {self.highest_token}"
                    )
                inherited = self.electors[name].memory[1].text
                if int(inherited or 0) < int(self.recorded.text or 0):
                    raise InvariantError("notes last", f"{name} lacks {self.recorded}")
                self.granted[token], self.highest_token = name, token
            if self.granted[token] != name:
                raise InvariantError(
                    "tokens never repeat", f"{name} holds {token}, which {self.granted[token]} had"
                )

    def find_writer(self) -> Elector | None:
        """Return an elector that may change the electorate. Of two, that is the tiebreaker."""
        for elector in self.electors.values():
            is_tiebreaker = elector.memory[0] == self.pending.revision
            if elector.up and (is_tiebreaker or len(self.pending.members) != 2):
                return elector
        return None

    def holder(self) -> str | None:
        return next(
            (elector.name for elector in self.electors.values() if elector.get_token() is not None),
            None,
        )


class LeaseFaults:
    """An injector of random faults and operator commands."""

    def __init__(self, ring: ElectorGroup) -> None:
        self.ring, self.is_finished = ring, False
        self.service_rng = Random(ring.electors["e0"].clock_offset)

    def inject_random_fault(self) -> None:
        if self.is_finished:
            return
        ring, rng = self.ring, self.ring.world.rng
        kinds: list[Callable[[], None]] = [
            *[self.crash] * 4,
            *[self.pause] * 3,
            *[self.partition] * 3,
            self.restart_all,
            self.step_down,
            self.pin,
            self.change_electorate,
            self.fill_disk,
        ]
        rng.choice(kinds)()
        ring.world.after(rng.uniform(1, 20), self.inject_random_fault)

    def choose_elector(self) -> Elector:
        """Return a random elector, with a preference for the holder."""
        ring = self.ring
        name = ring.holder()
        return (
            ring.electors[name]
            if name is not None and ring.world.rng.random() < 0.6
            else ring.world.rng.choice(list(ring.electors.values()))
        )

    def note(self, text: str) -> None:
        self.ring.lines.append(f"{self.ring.world.now:8.2f} {text}")

    def fail_services(self) -> None:
        """Make services fail and recover, using a separate random number generator."""
        ring, rng = self.ring, self.service_rng
        if self.is_finished:
            return
        for elector in ring.electors.values():
            elector.ineligible_reason = "its service is down" if rng.random() < 0.3 else ""
        ring.world.after(rng.uniform(2, 60), self.fail_services)

    def crash(self) -> None:
        elector = self.choose_elector()
        elector.crash()
        self.note(f"{elector.name} crashes")
        self.ring.world.after(self.ring.world.rng.choice([0.2, 2, 15, 60]), elector.start)

    def pause(self) -> None:
        elector = self.choose_elector()
        elector.paused = True
        self.note(f"{elector.name} is paused")

        def resume() -> None:
            elector.paused = False

        self.ring.world.after(self.ring.world.rng.uniform(1, 60), resume)

    def partition(self) -> None:
        """Split the electors into halves, or isolate the holder."""
        rng, holder = self.ring.world.rng, self.ring.holder()
        isolates_holder = holder is not None and rng.random() < 0.5
        self.ring.sides = {
            name: int(name == holder) if isolates_holder else rng.randrange(2)
            for name in self.ring.electors
        }
        self.note(f"partition {self.ring.sides}")
        self.ring.world.after(rng.uniform(5, 60), self.ring.sides.clear)

    def restart_all(self) -> None:
        self.note("all restart")
        for elector in self.ring.electors.values():
            elector.crash()
            self.ring.world.after(self.ring.world.rng.uniform(0.1, 3), elector.start)

    def fill_disk(self) -> None:
        elector = self.choose_elector()
        elector.full_until = self.ring.world.now + self.ring.world.rng.uniform(5, 60)
        self.note(f"the disk of {elector.name} is full")

    def step_down(self) -> None:
        self.ring.orders = LeaseOrders(step_down_token=self.ring.highest_token)
        self.note(f"{self.ring.highest_token} is to step down")

    def pin(self) -> None:
        rng = self.ring.world.rng
        pinned = rng.choice(list(self.ring.electors.values()))
        self.ring.orders = LeaseOrders(pinned=pinned.id)
        self.note(f"{pinned.name} is pinned")

        def unpin() -> None:
            self.ring.orders = LeaseOrders()

        self.ring.world.after(rng.uniform(5, 60), unpin)

    def change_electorate(self) -> None:
        """Add or remove one elector, after a majority has adopted the previous electorate."""
        ring, rng = self.ring, self.ring.world.rng
        current = ring.pending
        up_to_date = [
            elector
            for elector in ring.electors.values()
            if elector.lease is not None and elector.lease.electorate.revision == current.revision
        ]
        if sum(elector.id in current.members for elector in up_to_date) < current.majority:
            return
        states = {elector.id: elector.lease.state for elector in up_to_date}
        if lease.find_lagging_electors(current, states):
            return
        writer = ring.find_writer()
        if writer is None:
            return
        outsiders = [
            elector.id for elector in ring.electors.values() if elector.id not in current.members
        ]
        members = list(current.members)
        if outsiders and rng.random() < 0.6:
            members.append(rng.choice(outsiders))
        elif len(members) > 2:
            members.remove(rng.choice(members))
        else:
            return
        # The change is made on a host that prefers a different lease duration.
        preset = LAN if current.lease_s == LOCAL.lease_s else LOCAL
        ring.electorate, ring.pending = (
            current,
            Electorate(
                current.revision + 1, tuple(members), lease.next_lease_s(current, preset.lease_s)
            ),
        )
        for elector in ring.electors.values():
            elector.has_stale_electorate = rng.random() < 0.4 and elector is not writer

            def reconnect(elector: Elector = elector) -> None:
                elector.has_stale_electorate = False

            ring.world.after(rng.uniform(0, 30), reconnect)
        self.note(f"electorate {ring.pending.revision} of {len(members)}")


@dataclass(frozen=True, slots=True)
class Run:
    seed: int
    grants: int
    checks: int
    ended_s: float


class SeedError(AssertionError):
    """A seed's violation of the invariant `rule`, with the command to replay it."""

    def __init__(self, seed: int, rule: str, text: str, lines: list[str]) -> None:
        log_tail = "\n  ".join(lines[-40:])
        super().__init__(
            f"seed {seed} failed: {text}\n"
            f"replay: python -m tests.support.sim.lease_seeds --seed {seed}\n"
            f"  {log_tail}"
        )
        self.rule = rule


def run_seed(seed: int, count: int | None = None) -> Run:
    """Run one seed, and raise SeedError if it violates an invariant."""
    ring = ElectorGroup(seed, count or Random(seed).choice([1, 2, 3, 3, 5, 5, 7]))
    faults = LeaseFaults(ring)
    try:
        ring.world.after(ring.world.rng.uniform(1, 30), faults.inject_random_fault)
        if seed % 3 == 0:
            ring.world.after(0.0, faults.fail_services)
        ring.world.run(FAULT_PHASE_S)
        faults.is_finished = True
        ring.loss, ring.delay_s, ring.orders = 0.0, 0.05, LeaseOrders()
        ring.sides.clear()
        # In some runs the holder crashes for good, provided that the others are a majority.
        crashed_name = ring.holder() if len(ring.pending.members) >= 3 and seed % 2 else None
        # Otherwise one failed service stays down, preferably the holder's.
        ineligible = sorted(
            (elector.name != ring.holder(), elector.name)
            for elector in ring.electors.values()
            if elector.ineligible_reason
        )
        ineligible_name = (
            ineligible[0][1]
            if ineligible and crashed_name is None and len(ring.pending.members) > 1
            else None
        )
        for elector in ring.electors.values():
            elector.paused = elector.has_stale_electorate = False
            elector.full_until = 0.0
            elector.ineligible_reason = (
                "" if elector.name != ineligible_name else "its service is down"
            )
            elector.crash() if elector.name == crashed_name else elector.start()
        elapsed_s = 0.0
        # Leases from the fault phase may expire first.
        ring.world.run(ring.world.now + ring.pending.lease_s)
        while ring.holder() is None:
            if elapsed_s >= ELECTION_TIMEOUT_S:
                raise_violation(
                    "a majority elects",
                    [
                        f"{elector.name}: "
                        f"{elector.lease.status_reason if elector.lease else 'down'}"
                        for elector in ring.electors.values()
                    ],
                )
            ring.world.run(ring.world.now + 1)
            elapsed_s += 1
        holder = ring.holder()
        ring.world.run(ring.world.now + 3 * ring.pending.lease_s)
        if ring.holder() != holder:
            raise_violation("the leader is stable", [str(holder), str(ring.holder())])
        if holder == ineligible_name:
            raise_violation("the leader is eligible", [str(holder)])
    except InvariantError as violation:
        raise SeedError(seed, violation.rule, str(violation), ring.lines) from violation
    return Run(seed, len(ring.granted), ring.checks, elapsed_s)


def raise_violation(rule: str, details: list[str]) -> None:
    raise InvariantError(rule, "; ".join(details))


def describe_failure(seed: int) -> str:
    """Return the report of a seed that fails, or "" if it passes."""
    try:
        run_seed(seed)
    except SeedError as failure:
        return str(failure)
    return ""


if __name__ == "__main__":
    sys.exit(
        main(
            sys.argv[1:],
            "tests.support.sim.lease_seeds",
            "Leases with random faults.",
            run_seed=run_seed,
            describe_failure=describe_failure,
        )
    )
