"""Simulate rollouts with random faults.

    python -m tests.support.sim.rollouts.seeds --from 0 --count 5000 --jobs 2
    python -m tests.support.sim.rollouts.seeds --seed 17

The invariants in checkers.py must hold after every decision, and every rollout must finish once the
faults have ended.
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
from tests.support.sim.gossip.checkers import InvariantError
from tests.support.sim.rollouts.checkers import (
    RecoveryChecker,
    SafetyChecker,
    list_convergence_problems,
)
from tests.support.sim.rollouts.world import (
    MAX_CLOCK_RATE,
    Behavior,
    Fleet,
    Host,
    end_faults,
    release,
)
from tests.support.sim.seed_runner import main

MEMBERS: Final = 9
FAULT_PHASE_S: Final = 150.0
# This allows nine members to update and roll back, even if each reaches its deadlines.
CONVERGENCE_TIMEOUT_S: Final = 1500.0
MIN_HEALTHY_S: Final = 3.0
DEADLINE_S: Final = 20.0


class SeedError(AssertionError):
    """A seed's violation of the invariant `rule`, with the command to replay it."""

    def __init__(self, seed: int, rule: str, text: str, lines: list[str]) -> None:
        log_tail = "\n  ".join(lines[-60:])
        super().__init__(
            f"seed {seed} failed: {text}\n"
            f"replay: python -m tests.support.sim.rollouts.seeds --seed {seed}\n"
            f"  {log_tail}"
        )
        self.rule = rule


@dataclass(frozen=True, slots=True)
class Run:
    seed: int
    decisions: int
    ended_s: float
    results: tuple[str, ...]


def create_fleet(seed: int, members: int = MEMBERS) -> tuple[Fleet, int]:
    """Return a random fleet, and the number of its members that may be unavailable."""
    rng = Random(seed)
    max_unavailable = rng.choice([1, 1, 1, 2, 3])
    policy = Policy(
        canary=rng.choice([0, 0, 1, 2]),
        max_unavailable=Amount(max_unavailable),
        min_healthy_s=MIN_HEALTHY_S,
        deadline_s=DEADLINE_S,
        failure_budget=rng.choice([0, 0, 0, 1]),
        absent=AbsentPolicy(after_s=60.0, share=Amount(25, percent=True))
        if rng.random() < 0.3
        else AbsentPolicy(),
        alarms=("errors",) if seed % 8 == 5 else (),
    )
    fleet = Fleet(seed, members, policy=policy, start=RolloutTarget(release(0), 0))
    fleet.loss, fleet.delay_s = rng.choice([0.0, 0.05, 0.3]), rng.choice([0.02, 0.2, 1.0])
    for host in fleet.hosts.values():
        host.rate, host.clock_offset = (
            rng.uniform(2 - MAX_CLOCK_RATE, MAX_CLOCK_RATE),
            rng.uniform(0, 1e5),
        )
    for number in range(1, 40):
        fails = rng.choice(["", "", "", "crash", "never ready", "sickens", "hangs"])
        behavior = Behavior(
            start_s=rng.uniform(0.2, 3.0),
            failure=fails,
            after_s=rng.uniform(0, 2 * MIN_HEALTHY_S),
        )
        fleet.behaviors[release(number), None] = behavior
        if rng.random() < 0.2:
            fleet.behaviors[None, number] = Behavior(
                start_s=1.0, failure=rng.choice(["crash", "never ready"])
            )
    return fleet, max_unavailable


def run_seed(seed: int, members: int = MEMBERS, end_s: float = CONVERGENCE_TIMEOUT_S) -> Run:
    """Run one seed, and raise SeedError if it violates an invariant."""
    fleet, max_unavailable = create_fleet(seed, members)
    safety = SafetyChecker(fleet, max_unavailable=max_unavailable)
    fleet.checkers += [safety, RecoveryChecker(fleet, within_s=DEADLINE_S + 15.0)]
    faults = RolloutFaults(fleet)
    try:
        faults.begin()
        if seed % 4 == 2:
            fleet.world.after(5.0, faults.reboot)
        if seed % 4 == 3:
            fleet.world.after(5.0, faults.lose_hosts)
            faults.propose_during_failure()
        if seed % 3 == 1:
            faults.move_leader(Random(seed))
        if fleet.policy.alarms:
            fleet.world.after(0.0, faults.change_alarm)
        fleet.run(FAULT_PHASE_S)
        faults.is_finished = True
        end_faults(fleet)
        faults.recover()
        elapsed_s = await_convergence(fleet, end_s)
    except InvariantError as violation:
        raise SeedError(seed, violation.rule, str(violation), fleet.lines) from violation
    return Run(
        seed,
        safety.checked,
        elapsed_s,
        tuple(str(rollout.result) for rollout in fleet.documents if rollout.result),
    )


def await_convergence(fleet: Fleet, end_s: float) -> float:
    """Wait until the fleet converges, check that it stays so, and return the seconds needed."""
    elapsed_s = 0.0
    while problems := list_convergence_problems(fleet):
        if elapsed_s >= end_s:
            raise InvariantError("every rollout finishes", "; ".join(problems[:12]))
        fleet.run(10)
        elapsed_s += 10
    fleet.run(60)
    if problems := list_convergence_problems(fleet):
        raise InvariantError("convergence is stable", "; ".join(problems[:12]))
    return elapsed_s


class RolloutFaults:
    """An injector of random faults and operator actions.

    The faults that only some seeds have use `extra_rng`, so that they do not consume the random
    numbers of the others.
    """

    def __init__(self, fleet: Fleet) -> None:
        self.fleet, self.is_finished = fleet, False
        self.extra_rng = Random(fleet.hosts["h1"].clock_offset)
        self.last_version = 0
        self.joined = 0

    def begin(self) -> None:
        world = self.fleet.world
        world.after(world.rng.uniform(0, 5), self.propose)
        world.after(world.rng.uniform(1, 10), self.inject_random_fault)

    def move_leader(self, rng: Random) -> None:
        """Move the leadership to random members until the faults end."""
        if not self.is_finished:
            self.fleet.leader = rng.choice(sorted(self.fleet.hosts))
            self.fleet.world.after(rng.uniform(1, 20), lambda: self.move_leader(rng))

    def reboot(self) -> None:
        """Reboot random hosts until the fault phase ends."""
        if self.is_finished:
            return
        running = [host for host in self.fleet.hosts.values() if host.up and not host.departed]
        if running:
            host = self.extra_rng.choice(running)
            host.shut_down()
            self.fleet.world.after(self.extra_rng.uniform(5, 90), host.start)
        self.fleet.world.after(self.extra_rng.uniform(10, 90), self.reboot)

    def lose_hosts(self) -> None:
        """Crash hosts for the rest of the fault phase, while keeping a majority alive."""
        running = [host for host in self.fleet.hosts.values() if host.up and not host.departed]
        if self.is_finished or len(running) <= len(self.fleet.hosts) * 2 // 3:
            return
        self.extra_rng.choice(running).crash()
        self.fleet.world.after(self.extra_rng.uniform(10, 60), self.lose_hosts)

    def propose_during_failure(self) -> None:
        """Propose another rollout just as the current one fails or rolls back."""
        if self.is_finished:
            return
        fleet, newest = self.fleet, self.fleet.newest
        running = [
            host
            for host in fleet.hosts.values()
            if host.up and not host.paused and not host.departed
        ]
        fails = any(
            host.local_state.report.failed
            or host.service.failed_since(host.active_at, fleet.world.now)
            for host in running
        )
        if (
            newest is not None
            and newest.open
            and fails
            and running
            and self.extra_rng.random() < 0.3
        ):
            self.last_version += 1
            target = self.extra_rng.choice(
                [
                    RolloutTarget(release(self.last_version), None),
                    RolloutTarget(None, self.last_version),
                ]
            )
            self._try_propose(self.extra_rng.choice(running), target)
        fleet.world.after(1.0, self.propose_during_failure)

    def change_alarm(self) -> None:
        """Randomize the CloudWatch alarm and its availability, and reset both after the faults."""
        state = (
            AlarmState.OK
            if self.is_finished
            else self.extra_rng.choice([AlarmState.OK, AlarmState.OK, *AlarmState])
        )
        self.fleet.alarms["errors"] = Alarm("errors", state, self.fleet.world.now)
        self.fleet.cloudwatch_error = (
            "" if self.is_finished or self.extra_rng.random() < 0.8 else "no answer"
        )
        if not self.is_finished:
            self.fleet.world.after(self.extra_rng.uniform(5, 60), self.change_alarm)

    def inject_random_fault(self) -> None:
        if self.is_finished:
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
            self.fail_temporarily,
            self.toggle_depot,
            self.toggle_freeze,
        ]
        world.rng.choice(kinds)()
        world.after(world.rng.uniform(1, 12), self.inject_random_fault)

    def random_host(self) -> Host | None:
        running = [
            host
            for host in self.fleet.hosts.values()
            if host.up and not host.paused and not host.departed
        ]
        return self.fleet.world.rng.choice(running) if running else None

    def propose(self) -> None:
        """Propose a new release, configuration or both, sometimes on two hosts at once."""
        rng = self.fleet.world.rng
        for _ in range(rng.choice([1, 1, 2])):
            self.last_version += 1
            host = self.random_host()
            new = release(self.last_version)
            target = rng.choice(
                [
                    RolloutTarget(new, None),
                    RolloutTarget(None, self.last_version),
                    RolloutTarget(new, self.last_version),
                ]
            )
            if host is not None:
                self._try_propose(host, target)

    def demote(self) -> None:
        """Propose the last good release, as if the newer one had been removed from the channel."""
        host = self.random_host()
        if host is not None and host.rollout is not None:
            self._try_propose(host, host.rollout.base)

    def _try_propose(self, host: Host, target: RolloutTarget) -> None:
        try:
            host.requests.propose(target)
        except SteadError as error:
            self.fleet.note(host, f"refused: {error}")

    def command(self) -> None:
        host, rng = self.random_host(), self.fleet.world.rng
        if host is None or host.rollout is None:
            return
        if not host.rollout.open:
            host.requests.undo()
            return
        match rng.choice(["pause", "resume", "abort", "retry"]):
            case "pause":
                self._command(host, mode=Mode.PAUSED)
                self.fleet.world.after(rng.uniform(5, 30), self.resume)
            case "resume":
                self.resume()
            case "abort":
                self._command(host, mode=Mode.BACK)
            case _:
                if host.rollout.mode not in ROLLBACK_MODES:
                    with suppress(SteadError):
                        host.requests.retry()

    def _command(self, host: Host, mode: Mode) -> None:
        with suppress(ConflictError):  # The command would cancel a rollback.
            host.requests.command(mode=mode)

    def resume(self) -> None:
        host = self.random_host()
        if host is not None and host.rollout is not None and host.rollout.mode is Mode.PAUSED:
            self._command(host, mode=Mode.FORWARD)

    def crash(self) -> None:
        host = self.random_host()
        if host is not None:
            host.crash()
            self.fleet.world.after(self.fleet.world.rng.choice([0.5, 3, 20, 80]), host.start)

    def pause(self) -> None:
        host = self.random_host()
        if host is not None:
            host.paused = True
            self.fleet.note(host, "is paused")

            def resume() -> None:
                host.paused = False

            self.fleet.world.after(self.fleet.world.rng.uniform(1, 40), resume)

    def partition(self) -> None:
        rng = self.fleet.world.rng
        self.fleet.sides = {name: rng.randrange(2) for name in self.fleet.hosts}
        self.fleet.world.after(rng.uniform(2, 60), self.heal)

    def one_way(self) -> None:
        names = list(self.fleet.hosts)
        self.fleet.one_way.add(
            (self.fleet.world.rng.choice(names), self.fleet.world.rng.choice(names))
        )

    def heal(self) -> None:
        self.fleet.sides = {}
        self.fleet.one_way.clear()

    def join(self) -> None:
        """Add a host that has either the oldest or the newest release."""
        if self.joined >= 3:
            return
        self.joined += 1
        rng = self.fleet.world.rng
        host = self.fleet.add(
            f"j{self.joined}", RolloutTarget(release(rng.choice([0, max(self.last_version, 0)])), 0)
        )
        # The service starts once the group's records have arrived.
        host.service.since = self.fleet.world.now + 3.0
        self.fleet.note(host, "joins")

    def leave(self) -> None:
        """Remove a host from the ring, and sometimes let it rejoin later."""
        host, rng = self.random_host(), self.fleet.world.rng
        if host is None or sum(not member.departed for member in self.fleet.hosts.values()) < 5:
            return
        host.depart()
        if rng.random() < 0.3:
            self.fleet.world.after(rng.uniform(2, 40), host.rejoin)

    def unload(self) -> None:
        host, rng = self.random_host(), self.fleet.world.rng
        if host is None:
            return
        host.should_run = False

        def load() -> None:
            host.should_run = True
            host.service.since = self.fleet.world.now

        self.fleet.world.after(rng.uniform(2, 40), load)

    def fail_temporarily(self) -> None:
        host = self.random_host()
        if host is not None:
            host.service.unhealthy_until = self.fleet.world.now + self.fleet.world.rng.uniform(
                0.5, 8
            )

    def toggle_depot(self) -> None:
        self.fleet.depot_up = not self.fleet.depot_up

    def toggle_freeze(self) -> None:
        self.fleet.frozen = "" if self.fleet.frozen else "frozen by a person"

    def recover(self) -> None:
        """End temporary service failures, and resume a paused rollout."""
        for host in self.fleet.hosts.values():
            host.service.unhealthy_until = min(host.service.unhealthy_until, self.fleet.world.now)
        self.fleet.world.after(20, self.resume)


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
            "tests.support.sim.rollouts.seeds",
            "Rollouts with random faults.",
            run_seed=run_seed,
            describe_failure=describe_failure,
        )
    )
