"""Rollouts with random faults: safety after every decision, and completion after the faults.

python -m tests.support.sim.rollouts.seeds --from 0 --count 5000 --jobs 2      many seeds
python -m tests.support.sim.rollouts.seeds --seed 17                           one seed with its trace
"""

from __future__ import annotations

import sys
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from typing import Final

from steadlib.errors import ConflictError, SteadError
from supervisor.cluster.rollout.core.alarms import Alarm, AlarmState
from supervisor.cluster.rollout.core.document import ROLLBACK_MODES, Mode
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.model.spec.update_policy import AbsentPolicy, Amount, Policy
from tests.support.sim.gossip.checkers import Broken
from tests.support.sim.rollouts.checkers import ReturnsToGood, Safety, unfinished
from tests.support.sim.rollouts.world import FASTEST, Fleet, Host, Nature, calm, release
from tests.support.sim.seed_runner import main

MEMBERS: Final = 9
SUFFER_S: Final = 150.0
# deadline for completion: nine members forward and back, each with its own deadlines
END_S: Final = 1500.0
MIN_HEALTHY_S: Final = 3.0
DEADLINE_S: Final = 20.0


class Failed(AssertionError):  # noqa: N818 - a finding, not an error of ours
    def __init__(self, seed: int, rule: str, text: str, lines: list[str]) -> None:
        story = "\n  ".join(lines[-60:])
        super().__init__(
            f"seed {seed} broke: {text}\nreplay: python -m tests.support.sim.rollouts.seeds --seed {seed}\n"
            f"  {story}"
        )
        self.rule = rule


@dataclass(frozen=True, slots=True)
class Run:
    seed: int
    decisions: int
    ended_s: float
    results: tuple[str, ...]


def drawn(seed: int, members: int = MEMBERS) -> tuple[Fleet, int]:
    """The fleet of a seed, and the number of members that may be unavailable."""
    chance = Random(seed)
    k = chance.choice([1, 1, 1, 2, 3])
    policy = Policy(
        canary=chance.choice([0, 0, 1, 2]),
        max_unavailable=Amount(k),
        min_healthy_s=MIN_HEALTHY_S,
        deadline_s=DEADLINE_S,
        failure_budget=chance.choice([0, 0, 0, 1]),
        absent=AbsentPolicy(after_s=60.0, share=Amount(25, percent=True))
        if chance.random() < 0.3
        else AbsentPolicy(),
        alarms=("errors",) if seed % 8 == 5 else (),
    )
    fleet = Fleet(seed, members, policy=policy, start=RolloutTarget(release(0), 0))
    fleet.loss, fleet.delay_s = chance.choice([0.0, 0.05, 0.3]), chance.choice([0.02, 0.2, 1.0])
    for host in fleet.hosts.values():
        host.rate, host.zero = chance.uniform(2 - FASTEST, FASTEST), chance.uniform(0, 1e5)
    for number in range(1, 40):
        fails = chance.choice(["", "", "", "crash", "never ready", "sickens", "hangs"])
        nature = Nature(
            start_s=chance.uniform(0.2, 3.0),
            fails=fails,
            after_s=chance.uniform(0, 2 * MIN_HEALTHY_S),
        )
        fleet.natures[release(number), None] = nature
        if chance.random() < 0.2:
            fleet.natures[None, number] = Nature(
                start_s=1.0, fails=chance.choice(["crash", "never ready"])
            )
    return fleet, k


def run_seed(seed: int, members: int = MEMBERS, end_s: float = END_S) -> Run:
    """Run one seed. Raises Failed."""
    fleet, k = drawn(seed, members)
    safety = Safety(fleet, most_away=k)
    fleet.checkers += [safety, ReturnsToGood(fleet, within_s=DEADLINE_S + 15.0)]
    faults = RolloutFaults(fleet)
    try:
        faults.begin()
        if seed % 4 == 2:
            fleet.world.after(5.0, faults.reboot)
        if seed % 4 == 3:
            fleet.world.after(5.0, faults.lose)
            faults.meddle()
        if seed % 3 == 1:
            faults.elect(Random(seed))
        if fleet.policy.alarms:
            fleet.world.after(0.0, faults.alarm)
        fleet.run(SUFFER_S)
        faults.over = True
        calm(fleet)
        faults.mend()
        spent = end(fleet, end_s)
    except Broken as broken:
        raise Failed(seed, broken.rule, str(broken), fleet.lines) from broken
    return Run(
        seed,
        safety.checked,
        spent,
        tuple(str(each.result) for each in fleet.documents if each.result),
    )


def end(fleet: Fleet, end_s: float) -> float:
    """Seconds until all rollouts have ended for good. Raises Broken."""
    spent = 0.0
    while missing := unfinished(fleet):
        if spent >= end_s:
            raise Broken("every change ends", "; ".join(missing[:12]))
        fleet.run(10)
        spent += 10
    fleet.run(60)
    if missing := unfinished(fleet):
        raise Broken("what has ended stays so", "; ".join(missing[:12]))
    return spent


class RolloutFaults:
    """Random actions of operators, channels, hosts and the network."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet, self.over = fleet, False
        self.dice = Random(fleet.hosts["h1"].zero)
        self.number = 0
        self.joined = 0

    def begin(self) -> None:
        world = self.fleet.world
        world.after(world.chance.uniform(0, 5), self.propose)
        world.after(world.chance.uniform(1, 10), self.something)

    def elect(self, dice: Random) -> None:
        """Move the leadership to random members until the faults end."""
        if not self.over:
            self.fleet.leader = dice.choice(sorted(self.fleet.hosts))
            self.fleet.world.after(dice.uniform(1, 20), lambda: self.elect(dice))

    def reboot(self) -> None:
        """Reboot hosts in addition to the other faults, with separate random numbers."""
        if self.over:
            return
        up = [host for host in self.fleet.hosts.values() if host.up and not host.departed]
        if up:
            host = self.dice.choice(up)
            host.shut_down()
            self.fleet.world.after(self.dice.uniform(5, 90), host.start)
        self.fleet.world.after(self.dice.uniform(10, 90), self.reboot)

    def lose(self) -> None:
        """Lose hosts until the end of the faults, with separate random numbers. The ring keeps its
        majority.
        """
        there = [host for host in self.fleet.hosts.values() if host.up and not host.departed]
        if self.over or len(there) <= len(self.fleet.hosts) * 2 // 3:
            return
        self.dice.choice(there).crash()
        self.fleet.world.after(self.dice.uniform(10, 60), self.lose)

    def meddle(self) -> None:
        """Ask for something else while a rollout goes back, or in the moment of a failure, with
        separate random numbers.
        """
        if self.over:
            return
        fleet, newest = self.fleet, self.fleet.newest
        up = [
            host
            for host in fleet.hosts.values()
            if host.up and not host.paused and not host.departed
        ]
        fails = any(
            host.mine.report.failed or host.service.failed_since(host.active_at, fleet.world.now)
            for host in up
        )
        if newest is not None and newest.open and fails and up and self.dice.random() < 0.3:
            self.number += 1
            target = self.dice.choice(
                [RolloutTarget(release(self.number), None), RolloutTarget(None, self.number)]
            )
            self._try(self.dice.choice(up), target)
        fleet.world.after(1.0, self.meddle)

    def alarm(self) -> None:
        """CloudWatch's alarm changes, cannot be read, or does not exist, with separate random
        numbers; in the end it is OK.
        """
        state = (
            AlarmState.OK
            if self.over
            else self.dice.choice([AlarmState.OK, AlarmState.OK, *AlarmState])
        )
        self.fleet.alarms["errors"] = Alarm("errors", state, self.fleet.world.now)
        self.fleet.cloudwatch_trouble = "" if self.over or self.dice.random() < 0.8 else "no answer"
        if not self.over:
            self.fleet.world.after(self.dice.uniform(5, 60), self.alarm)

    def something(self) -> None:
        if self.over:
            return
        world = self.fleet.world
        kinds = [
            *[self.crash] * 4,
            *[self.pause] * 3,
            *[self.partition] * 2,
            self.one_way,
            self.heal,
            self.heal,
            *[self.propose] * 2,
            self.demote,
            self.command,
            self.join,
            self.leave,
            self.unload,
            self.weakness,
            self.depot,
            self.freeze,
        ]
        world.chance.choice(kinds)()
        world.after(world.chance.uniform(1, 12), self.something)

    def random_host(self) -> Host | None:
        up = [
            host
            for host in self.fleet.hosts.values()
            if host.up and not host.paused and not host.departed
        ]
        return self.fleet.world.chance.choice(up) if up else None

    def propose(self) -> None:
        """A new release, a new configuration, or both; sometimes two hosts propose at the same
        time.
        """
        chance = self.fleet.world.chance
        for _ in range(chance.choice([1, 1, 2])):
            self.number += 1
            host = self.random_host()
            new = release(self.number)
            target = chance.choice(
                [
                    RolloutTarget(new, None),
                    RolloutTarget(None, self.number),
                    RolloutTarget(new, self.number),
                ]
            )
            if host is not None:
                self._try(host, target)

    def demote(self) -> None:
        """The channel returns to the last good release."""
        host = self.random_host()
        if host is not None and host.change is not None:
            self._try(host, host.change.base)

    def _try(self, host: Host, target: RolloutTarget) -> None:
        try:
            host.requests.propose(target)
        except SteadError as error:
            self.fleet.note(host, f"refused: {error}")

    def command(self) -> None:
        host, chance = self.random_host(), self.fleet.world.chance
        if host is None or host.change is None:
            return
        if not host.change.open:
            host.requests.undo()
            return
        match chance.choice(["pause", "resume", "abort", "retry"]):
            case "pause":
                self._command(host, mode=Mode.PAUSED)
                self.fleet.world.after(chance.uniform(5, 30), self.resume)
            case "resume":
                self.resume()
            case "abort":
                self._command(host, mode=Mode.BACK)
            case _:
                if host.change.mode not in ROLLBACK_MODES:
                    with suppress(SteadError):
                        host.requests.retry()

    def _command(self, host: Host, mode: Mode) -> None:
        with suppress(ConflictError):  # it would cancel a way back
            host.requests.command(mode=mode)

    def resume(self) -> None:
        host = self.random_host()
        if host is not None and host.change is not None and host.change.mode is Mode.PAUSED:
            self._command(host, mode=Mode.FORWARD)

    def crash(self) -> None:
        host = self.random_host()
        if host is not None:
            host.crash()
            self.fleet.world.after(self.fleet.world.chance.choice([0.5, 3, 20, 80]), host.start)

    def pause(self) -> None:
        host = self.random_host()
        if host is not None:
            host.paused = True
            self.fleet.note(host, "is paused")

            def go_on() -> None:
                host.paused = False

            self.fleet.world.after(self.fleet.world.chance.uniform(1, 40), go_on)

    def partition(self) -> None:
        chance = self.fleet.world.chance
        self.fleet.sides = {name: chance.randrange(2) for name in self.fleet.hosts}
        self.fleet.world.after(chance.uniform(2, 60), self.heal)

    def one_way(self) -> None:
        names = list(self.fleet.hosts)
        self.fleet.one_way.add(
            (self.fleet.world.chance.choice(names), self.fleet.world.chance.choice(names))
        )

    def heal(self) -> None:
        self.fleet.sides = {}
        self.fleet.one_way.clear()

    def join(self) -> None:
        """A new host with an old or a new release."""
        if self.joined >= 3:
            return
        self.joined += 1
        chance = self.fleet.world.chance
        host = self.fleet.add(
            f"j{self.joined}", RolloutTarget(release(chance.choice([0, max(self.number, 0)])), 0)
        )
        # it starts after the group's records have arrived
        host.service.since = self.fleet.world.now + 3.0
        self.fleet.note(host, "joins")

    def leave(self) -> None:
        """Scale-in for good, or a departure that is undone."""
        host, chance = self.random_host(), self.fleet.world.chance
        if host is None or sum(not each.departed for each in self.fleet.hosts.values()) < 5:
            return
        host.depart()
        if chance.random() < 0.3:
            self.fleet.world.after(chance.uniform(2, 40), host.come_back)

    def unload(self) -> None:
        host, chance = self.random_host(), self.fleet.world.chance
        if host is None:
            return
        host.wanted = False

        def load() -> None:
            host.wanted = True
            host.service.since = self.fleet.world.now

        self.fleet.world.after(chance.uniform(2, 40), load)

    def weakness(self) -> None:
        host = self.random_host()
        if host is not None:
            host.service.lacks_until = self.fleet.world.now + self.fleet.world.chance.uniform(
                0.5, 8
            )

    def depot(self) -> None:
        self.fleet.depot_up = not self.fleet.depot_up

    def freeze(self) -> None:
        self.fleet.frozen = "" if self.fleet.frozen else "frozen by a person"

    def mend(self) -> None:
        """Operators resume paused rollouts and load unloaded services."""
        for host in self.fleet.hosts.values():
            host.service.lacks_until = min(host.service.lacks_until, self.fleet.world.now)
        self.fleet.world.after(20, self.resume)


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
            "tests.support.sim.rollouts.seeds",
            "Changes with random faults.",
            run_seed=run_seed,
            failure_of=replayed,
        )
    )
