"""Leases with random faults: never two holders, tokens that only increase, and a holder after the
faults.

python -m tests.support.sim.lease_seeds --from 0 --count 5000 --jobs 2
python -m tests.support.sim.lease_seeds --seed 17

Every fifth seed has leases of 8 s, as on a local network, the others of 20 s.

Each elector reads snapshots of the others that are late, lost or outdated. Clocks run at different
speeds. Processes pause, crash with their disk, or all restart together. Disks reject writes for a
while. The electorate changes by one member at a time. A paused process is checked when it reads its
clock again.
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
from supervisor.gossip.presets import LAN, LOCAL
from tests.support.sim.gossip.checkers import Broken
from tests.support.sim.seed_runner import main
from tests.support.sim.world import World

SUFFER_S: Final = 300.0
END_S: Final = 150.0


class Elector:
    """One host: its disk, its process, and the received snapshots."""

    def __init__(self, ring: Electors, name: str) -> None:
        self.ring, self.name = ring, name
        self.id = name.encode().ljust(16, b".")
        chance = ring.world.chance
        self.rate = 1 + 0.98 * LEASE_DRIFT * chance.choice([-1.0, 1.0, chance.uniform(-1, 1)])
        self.zero = chance.uniform(0, 1e6)
        self.disk = 0
        self.voted = False
        self.lease: Lease | None = None
        self.snapshots: dict[bytes, Snapshot] = {}
        self.numbers: dict[bytes, int] = {}
        self.number = 0
        self.paused = False
        self.suits = chance.randrange(3)
        self.cut = False
        self.full_until = 0.0  # its disk rejects writes until then
        self.unfit = ""  # the reason why its service cannot lead

    @property
    def up(self) -> bool:
        return self.lease is not None and not self.paused

    def local(self) -> float:
        return self.zero + self.rate * self.ring.world.now

    def start(self) -> None:
        if self.lease is None:
            self.lease = Lease(
                self.id,
                self.ring.electorate,
                promised=self.disk,
                now=self.local(),
                rng=self.ring.world.chance,
                fresh=not self.voted,
            )
            self.snapshots, self.numbers = {}, {}
            self.number += 1  # the snapshot of the new process replaces that of the last one

    def crash(self) -> None:
        self.lease = None

    def look(self) -> None:
        if self.lease is None or self.paused:
            return
        self.lease.adopt_electorate(self.ring.electorate_seen_by(self), self.local())
        alive = frozenset(
            other.id
            for other in self.ring.all.values()
            if other is self or (other.up and not self.ring.apart(self, other))
        )
        before = copy(self.lease)
        if self.ring.eager:  # the time of requests does not matter for safety
            self.lease.next_request_at = (
                min(self.lease.next_request_at, self.local() - 60.0)
                if self.lease.cooldown_until <= self.local()
                else self.lease.next_request_at
            )
        self.lease.update(
            self.local(),
            self.snapshots,
            self.ring.wish,
            suitability=self.suits,
            alive=alive,
            ineligible_reason=self.unfit,
        )
        if self.lease.state.promised != self.disk:
            if not self.saves():
                # like the driver: without a successful write nothing has happened
                self.lease = before
                return
            self.disk, self.voted = self.lease.state.promised, True
        self.ring.check()
        if self.lease.state != before.state:
            self.number += 1
            self.ring.publish(self)

    def saves(self) -> bool:
        """Whether the disk accepts a promise now."""
        return self.ring.world.now >= self.full_until

    def holds(self) -> int | None:
        """The token that its process would use if it read its clock now."""
        return self.lease.get_held_token(self.local()) if self.lease is not None else None


class Electors:
    """All electors, and the network between them."""

    def __init__(self, seed: int, count: int) -> None:
        self.world = World(seed)
        chance = Random(seed)
        self.loss, self.delay_s = chance.choice([0.0, 0.1, 0.4]), chance.choice([0.05, 0.3, 1.0])
        self.eager = chance.random() < 0.5
        self.all = {name: Elector(self, name) for name in (f"e{number}" for number in range(count))}
        self.electorate = Electorate(
            1, tuple(each.id for each in self.all.values()), (LAN if seed % 5 else LOCAL).lease_s
        )
        self.pending = self.electorate
        self.wish = LeaseOrders()
        self.sides: dict[str, int] = {}
        self.granted: dict[int, str] = {}
        self.greatest = 0
        self.lines: list[str] = []
        self.checks = 0
        for elector in self.all.values():
            elector.start()
            self.world.after(chance.random(), self._look, elector)
            self.world.after(chance.random(), self._repeat, elector)

    def electorate_seen_by(self, elector: Elector) -> Electorate:
        return (
            self.electorate if elector.cut and self.pending is not self.electorate else self.pending
        )

    def _look(self, elector: Elector) -> None:
        elector.look()
        self.world.after(
            self.world.chance.uniform(0.1, 0.4) * (0.2 if self.eager else 1.0), self._look, elector
        )

    def _repeat(self, elector: Elector) -> None:
        """Send the complete state now and then, so that lost updates arrive in the end."""
        if elector.up:
            self.publish(elector, sure=True)
        self.world.after(self.world.chance.uniform(2, 6), self._repeat, elector)

    def apart(self, one: Elector, other: Elector) -> bool:
        return self.sides.get(one.name, 0) != self.sides.get(other.name, 0)

    def publish(self, source: Elector, *, sure: bool = False) -> None:
        assert source.lease is not None
        for other in self.all.values():
            if other is not source and (sure or self.world.chance.random() >= self.loss):
                delay_s = self.world.chance.expovariate(1 / self.delay_s)
                self.world.after(
                    delay_s, self._arrive, source, other, source.number, source.lease.state
                )

    def _arrive(self, source: Elector, other: Elector, number: int, snapshot: Snapshot) -> None:
        if other.up and not self.apart(source, other) and number > other.numbers.get(source.id, -1):
            other.numbers[source.id], other.snapshots[source.id] = number, snapshot

    def check(self) -> None:
        """Safety, after every decision."""
        self.checks += 1
        holding = [
            (each.name, token) for each in self.all.values() if (token := each.holds()) is not None
        ]
        if len(holding) > 1:
            raise Broken("one holder", f"{holding}")
        for name, token in holding:
            if token not in self.granted:
                self.lines.append(f"{self.world.now:8.2f} {name} holds {token}")
                if token < self.greatest:
                    raise Broken("tokens only grow", f"{name} holds {token} after {self.greatest}")
                self.granted[token], self.greatest = name, token
            if self.granted[token] != name:
                raise Broken(
                    "tokens never repeat", f"{name} holds {token}, which {self.granted[token]} had"
                )

    def holder(self) -> str | None:
        return next((each.name for each in self.all.values() if each.holds() is not None), None)


class LeaseFaults:
    def __init__(self, ring: Electors) -> None:
        self.ring, self.over = ring, False
        self.dice = Random(ring.all["e0"].zero)

    def something(self) -> None:
        if self.over:
            return
        ring, chance = self.ring, self.ring.world.chance
        kinds: list[Callable[[], None]] = [
            *[self.crash] * 4,
            *[self.pause] * 3,
            *[self.partition] * 3,
            self.restart_all,
            self.step_down,
            self.pin,
            self.elect,
            self.fill,
        ]
        chance.choice(kinds)()
        ring.world.after(chance.uniform(1, 20), self.something)

    def one(self) -> Elector:
        """A random elector, most often the holder."""
        ring = self.ring
        name = ring.holder()
        return (
            ring.all[name]
            if name is not None and ring.world.chance.random() < 0.6
            else ring.world.chance.choice(list(ring.all.values()))
        )

    def note(self, text: str) -> None:
        self.ring.lines.append(f"{self.ring.world.now:8.2f} {text}")

    def fall(self) -> None:
        """Services fail and recover in addition to the other faults, with separate random
        numbers.
        """
        ring, chance = self.ring, self.dice
        if self.over:
            return
        for each in ring.all.values():
            each.unfit = "its service is down" if chance.random() < 0.3 else ""
        ring.world.after(chance.uniform(2, 60), self.fall)

    def crash(self) -> None:
        elector = self.one()
        elector.crash()
        self.note(f"{elector.name} crashes")
        self.ring.world.after(self.ring.world.chance.choice([0.2, 2, 15, 60]), elector.start)

    def pause(self) -> None:
        elector = self.one()
        elector.paused = True
        self.note(f"{elector.name} is paused")

        def go_on() -> None:
            elector.paused = False

        self.ring.world.after(self.ring.world.chance.uniform(1, 60), go_on)

    def partition(self) -> None:
        """Split the electors into halves, or isolate the holder."""
        chance, holder = self.ring.world.chance, self.ring.holder()
        alone = holder is not None and chance.random() < 0.5
        self.ring.sides = {
            name: int(name == holder) if alone else chance.randrange(2) for name in self.ring.all
        }
        self.note(f"partition {self.ring.sides}")
        self.ring.world.after(chance.uniform(5, 60), self.ring.sides.clear)

    def restart_all(self) -> None:
        self.note("all restart")
        for elector in self.ring.all.values():
            elector.crash()
            self.ring.world.after(self.ring.world.chance.uniform(0.1, 3), elector.start)

    def fill(self) -> None:
        elector = self.one()
        elector.full_until = self.ring.world.now + self.ring.world.chance.uniform(5, 60)
        self.note(f"the disk of {elector.name} is full")

    def step_down(self) -> None:
        self.ring.wish = LeaseOrders(step_down_token=self.ring.greatest)
        self.note(f"{self.ring.greatest} is to step down")

    def pin(self) -> None:
        chance = self.ring.world.chance
        pinned = chance.choice(list(self.ring.all.values()))
        self.ring.wish = LeaseOrders(pinned=pinned.id)
        self.note(f"{pinned.name} is pinned")

        def off() -> None:
            self.ring.wish = LeaseOrders()

        self.ring.world.after(chance.uniform(5, 60), off)

    def elect(self) -> None:
        """Add or remove one elector, after a majority has adopted the previous electorate."""
        ring, chance = self.ring, self.ring.world.chance
        now = ring.pending
        follow = [
            each
            for each in ring.all.values()
            if each.lease is not None and each.lease.electorate.revision == now.revision
        ]
        if sum(each.id in now.members for each in follow) < now.majority:
            return
        out = [each.id for each in ring.all.values() if each.id not in now.members]
        members = list(now.members)
        if out and chance.random() < 0.6:
            members.append(chance.choice(out))
        elif len(members) > 2:
            members.remove(chance.choice(members))
        else:
            return
        # the host on which it changes has another preset
        other = LAN if now.lease_s == LOCAL.lease_s else LOCAL
        ring.electorate, ring.pending = (
            now,
            Electorate(now.revision + 1, tuple(members), lease.next_lease_s(now, other.lease_s)),
        )
        for each in ring.all.values():
            each.cut = chance.random() < 0.4

            def reconnect(each: Elector = each) -> None:
                each.cut = False

            ring.world.after(chance.uniform(0, 30), reconnect)
        self.note(f"electorate {ring.pending.revision} of {len(members)}")


@dataclass(frozen=True, slots=True)
class Run:
    seed: int
    grants: int
    checks: int
    ended_s: float


class Failed(AssertionError):  # noqa: N818 - a finding, not an error of ours
    def __init__(self, seed: int, rule: str, text: str, lines: list[str]) -> None:
        story = "\n  ".join(lines[-40:])
        super().__init__(
            f"seed {seed} broke: {text}\nreplay: python -m tests.support.sim.lease_seeds --seed {seed}\n"
            f"  {story}"
        )
        self.rule = rule


def run_seed(seed: int, count: int | None = None) -> Run:
    """Run one seed. Raises Failed."""
    ring = Electors(seed, count or Random(seed).choice([1, 2, 3, 3, 5, 5, 7]))
    faults = LeaseFaults(ring)
    try:
        ring.world.after(ring.world.chance.uniform(1, 30), faults.something)
        if seed % 3 == 0:
            ring.world.after(0.0, faults.fall)
        ring.world.run(SUFFER_S)
        faults.over = True
        ring.loss, ring.delay_s, ring.wish = 0.0, 0.05, LeaseOrders()
        ring.sides.clear()
        # for ever, while the others are a majority
        gone = ring.holder() if len(ring.pending.members) >= 3 and seed % 2 else None
        # including the holder
        falling = sorted(
            (each.name != ring.holder(), each.name) for each in ring.all.values() if each.unfit
        )
        weak = falling[0][1] if falling and gone is None and len(ring.pending.members) > 1 else None
        for each in ring.all.values():
            each.paused = each.cut = False
            each.full_until = 0.0
            each.unfit = "" if each.name != weak else "its service is down"
            each.crash() if each.name == gone else each.start()
        spent = 0.0
        # leases from the fault phase may expire first
        ring.world.run(ring.world.now + ring.pending.lease_s)
        while ring.holder() is None:
            if spent >= END_S:
                lost(
                    "a majority elects",
                    [
                        f"{each.name}: {each.lease.status_reason if each.lease else 'down'}"
                        for each in ring.all.values()
                    ],
                )
            ring.world.run(ring.world.now + 1)
            spent += 1
        holder = ring.holder()
        ring.world.run(ring.world.now + 3 * ring.pending.lease_s)
        if ring.holder() != holder:
            lost("peace stays", [str(holder), str(ring.holder())])
        if holder == weak:
            lost("who leads can lead", [str(holder)])
    except Broken as broken:
        raise Failed(seed, broken.rule, str(broken), ring.lines) from broken
    return Run(seed, len(ring.granted), ring.checks, spent)


def lost(rule: str, what: list[str]) -> None:
    raise Broken(rule, "; ".join(what))


def replayed(seed: int) -> str:
    try:
        run_seed(seed)
    except Failed as failed:
        return str(failed)
    return ""


if __name__ == "__main__":
    sys.exit(
        main(
            sys.argv[1:],
            "tests.support.sim.lease_seeds",
            "Leases with random faults.",
            run_seed=run_seed,
            failure_of=replayed,
        )
    )
