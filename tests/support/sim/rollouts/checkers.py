"""Invariants of rollouts: safety after every decision, and completion after the faults. They share
no code with the production rules.
"""

from __future__ import annotations

from collections import defaultdict

from supervisor.cluster.rollout.core.document import Result
from supervisor.cluster.rollout.core.steps import RolloutStep
from tests.support.sim.gossip.checkers import Broken
from tests.support.sim.rollouts.world import LOOK_S, Fleet, Host


class Safety:
    """Call it with the host that has just acted."""

    def __init__(self, fleet: Fleet, *, most_away: int) -> None:
        self.fleet, self.most_away = fleet, most_away
        self.checked = 0
        # hosts that have begun a target that cannot become healthy
        self.met: dict[tuple[str, int], set[str]] = defaultdict(set)
        self.marks: dict[str, object] = {}
        self.skipped: set[bytes] = set()

    def __call__(self, host: Host) -> None:
        self.checked += 1
        self.limits_unavailable_members()
        self.bad_stops_where_it_is_met(host)
        self.only_forward(host)
        self.joins_with_the_good(host)
        self.ends_a_way_back()

    def limits_unavailable_members(self) -> None:
        newest = self.fleet.newest
        hosts = self.fleet.hosts.values()
        if newest is not None and newest.skipped:
            self.skipped |= {each.id for each in newest.skipped}
        if self.skipped:  # its step may finish, also after a newer proposal
            self.skipped &= {host.id for host in hosts if host.away}
        away = [
            host.name
            for host in hosts
            if host.away and host.id not in self.skipped and not host.departed
        ]
        if len(away) > self.most_away:
            raise Broken("at most k away", f"{', '.join(away)}, and {self.most_away} may be")

    def bad_stops_where_it_is_met(self, host: Host) -> None:
        report = host.mine.report
        if report.step is not RolloutStep.SWITCHING or self.fleet.proves(host.mine.target):
            return
        met = self.met[report.rollout_id, report.attempt]
        met.add(host.name)
        met -= {
            other.name for other in self.fleet.hosts.values() if other.departures or other.left
        }  # a host that left the ring during its step cannot report the failure
        if len(met) > self.most_away + self.fleet.policy.failure_budget:
            raise Broken(
                "a bad target stops in its batch",
                f"{', '.join(sorted(met))} have begun {host.mine.target}",
            )

    def only_forward(self, host: Host) -> None:
        mark = host.mine.report.revision_id
        before = self.marks.get(host.name, mark)
        assert isinstance(before, tuple)
        if mark < before:
            raise Broken(
                "members only move forward between documents",
                f"{host.name} was at {before} and is at {mark}",
            )
        self.marks[host.name] = mark

    def joins_with_the_good(self, host: Host) -> None:
        for aligned, state in self.fleet.alignments:
            if not self.fleet.proves(state):
                raise Broken("who joins starts the last good state", f"{aligned.name} took {state}")
        self.fleet.alignments.clear()

    def ends_a_way_back(self) -> None:
        for author, replaced, reports in self.fleet.proposals:
            failed = [
                each
                for each in reports.values()
                if (each.revision_id, each.failed) == (replaced.revision_id, True)
            ]
            if replaced.open and (
                len(failed) > replaced.policy.failure_budget or replaced.mode in ("back", "undo")
            ):
                raise Broken(
                    "a way back is never cancelled",
                    f"{author} has replaced {replaced.id}, of which it knew failures",
                )
        self.fleet.proposals.clear()


class ReturnsToGood:
    """After a failure every living member serves a good state within a bound, whatever the others
    do. Call it with the host that has just acted.
    """

    def __init__(self, fleet: Fleet, *, within_s: float) -> None:
        self.fleet, self.within_s = fleet, within_s
        self.since: dict[str, float] = {}  # by name: when it last served, or began to live
        self.acted: dict[str, float] = {}  # and when it acted

    def __call__(self, host: Host) -> None:
        now = self.fleet.world.now
        lives = (
            host.wanted
            and host.change is not None
            and now - self.acted.get(host.name, 0.0) < 2 * LOOK_S
        )
        self.acted[host.name] = now
        # one that was skipped waits for the depot
        if not lives or host.out_of_rotation or host.service.serves_since(now) is not None:
            self.since[host.name] = now
        elif now - self.since.setdefault(host.name, now) > self.within_s:
            state, because = host.service.runs, host.decision.reason
            raise Broken(
                "a living member returns to a good state",
                f"{host.name} has not served for {self.within_s:g} s: {state}, {because}",
            )


def unfinished(fleet: Fleet) -> list[str]:
    """The reasons why the fleet has not converged. Empty: all members serve the result of the last
    rollout.
    """
    newest = fleet.newest
    if newest is None:
        return []
    if newest.open:
        return [
            f"the change {newest.id} is open",
            *(f"{host.name} {host.decision.reason}" for host in fleet.hosts.values()),
        ]
    if newest.result not in (Result.DONE, Result.ROLLED_BACK, Result.ABORTED):
        return [f"it ended as {newest.result!r}"]
    if not fleet.proves(newest.desired):
        return [f"{newest.desired} is desired, which is bad"]
    wrong = []
    for host in fleet.hosts.values():
        if host.departed or not host.wanted:
            continue
        failed = (
            any(each.id == host.id and each.step in ("failed", "sick") for each in newest.outcomes)
            and newest.result is Result.DONE
        )
        if not newest.desired.matches(host.service.runs) and not failed:
            wrong.append(
                f"{host.name} has {host.service.runs}, not {newest.desired}: {host.decision.reason}"
            )
        elif host.out_of_rotation or (
            host.service.serves_since(fleet.world.now) is None and not failed
        ):
            wrong.append(f"{host.name} does not serve")
    return wrong
