"""Invariants of the rollout simulator, which share no code with the production rules.

The safety invariants are checked after every decision of a host, and convergence is checked after
the faults have ended. A rollout's target is the release and configuration that it deploys.
"""

from __future__ import annotations

from collections import defaultdict

from supervisor.cluster.rollout.core.document import Result
from supervisor.cluster.rollout.core.steps import RolloutStep
from tests.support.sim.gossip.checkers import InvariantError
from tests.support.sim.rollouts.world import TICK_S, Fleet, Host


class SafetyChecker:
    """A checker of the safety invariants, to be called with the host that has just acted."""

    def __init__(self, fleet: Fleet, *, max_unavailable: int) -> None:
        self.fleet, self.max_unavailable = fleet, max_unavailable
        self.checked = 0
        # The hosts that have started a bad target, by rollout ID and attempt.
        self.bad_target_hosts: dict[tuple[str, int], set[str]] = defaultdict(set)
        self.last_revisions: dict[str, object] = {}
        self.skipped: set[bytes] = set()

    def __call__(self, host: Host) -> None:
        self.checked += 1
        self.check_max_unavailable()
        self.check_bad_target_is_contained(host)
        self.check_revision_never_decreases(host)
        self.check_new_members_get_good_state(host)
        self.check_rollback_is_not_cancelled()

    def check_max_unavailable(self) -> None:
        newest = self.fleet.newest
        hosts = self.fleet.hosts.values()
        if newest is not None and newest.skipped:
            self.skipped |= {member.id for member in newest.skipped}
        if self.skipped:  # A skipped host may finish its step, even during a newer rollout.
            self.skipped &= {host.id for host in hosts if host.is_unavailable}
        unavailable = [
            host.name
            for host in hosts
            if host.is_unavailable and host.id not in self.skipped and not host.departed
        ]
        if len(unavailable) > self.max_unavailable:
            raise InvariantError(
                "max-unavailable is respected",
                f"{', '.join(unavailable)} are down, but only {self.max_unavailable} may be",
            )

    def check_bad_target_is_contained(self, host: Host) -> None:
        report = host.local_state.report
        if report.step is not RolloutStep.SWITCHING or self.fleet.can_pass_checks(
            host.local_state.target
        ):
            return
        affected = self.bad_target_hosts[report.rollout_id, report.attempt]
        affected.add(host.name)
        affected -= {
            other.name
            for other in self.fleet.hosts.values()
            if other.departures or other.has_withdrawn
        }  # A host that left the ring during its step cannot report the failure.
        if len(affected) > self.max_unavailable + self.fleet.policy.failure_budget:
            raise InvariantError(
                "a bad target stops in its batch",
                f"{', '.join(sorted(affected))} have begun {host.local_state.target}",
            )

    def check_revision_never_decreases(self, host: Host) -> None:
        revision = host.local_state.report.revision_id
        previous = self.last_revisions.get(host.name, revision)
        assert isinstance(previous, tuple)
        if revision < previous:
            raise InvariantError(
                "a member's revision never decreases",
                f"{host.name} was at {previous} and is at {revision}",
            )
        self.last_revisions[host.name] = revision

    def check_new_members_get_good_state(self, host: Host) -> None:
        for member, state in self.fleet.catch_ups:
            if not self.fleet.can_pass_checks(state):
                raise InvariantError(
                    "a new member starts the last good state", f"{member.name} took {state}"
                )
        self.fleet.catch_ups.clear()

    def check_rollback_is_not_cancelled(self) -> None:
        for author, replaced, reports in self.fleet.proposals:
            failed = [
                report
                for report in reports.values()
                if (report.revision_id, report.failed) == (replaced.revision_id, True)
            ]
            if replaced.open and (
                len(failed) > replaced.policy.failure_budget or replaced.mode in ("back", "undo")
            ):
                raise InvariantError(
                    "a rollback is never cancelled",
                    f"{author} has replaced {replaced.id}, despite known failures",
                )
        self.fleet.proposals.clear()


class RecoveryChecker:
    """A checker that every running member serves again within `within_s` of a failure.

    This must hold regardless of the other members. Call it with the host that has just acted.
    """

    def __init__(self, fleet: Fleet, *, within_s: float) -> None:
        self.fleet, self.within_s = fleet, within_s
        self.last_ok_at: dict[str, float] = {}  # When each host was last serving or exempt.
        self.last_acted_at: dict[str, float] = {}

    def __call__(self, host: Host) -> None:
        now = self.fleet.world.now
        is_active = (
            host.should_run
            and host.rollout is not None
            and now - self.last_acted_at.get(host.name, 0.0) < 2 * TICK_S
        )
        self.last_acted_at[host.name] = now
        # A skipped host stays out of rotation until it can download the release.
        if not is_active or host.out_of_rotation or host.service.serves_since(now) is not None:
            self.last_ok_at[host.name] = now
        elif now - self.last_ok_at.setdefault(host.name, now) > self.within_s:
            state, reason = host.service.running_state, host.decision.reason
            raise InvariantError(
                "a living member returns to a good state",
                f"{host.name} has not served for {self.within_s:g} s: {state}, {reason}",
            )


def list_convergence_problems(fleet: Fleet) -> list[str]:
    """Return the reasons why not all members serve the result of the last rollout."""
    newest = fleet.newest
    if newest is None:
        return []
    if newest.open:
        return [
            f"rollout {newest.id} is unfinished",
            *(f"{host.name} {host.decision.reason}" for host in fleet.hosts.values()),
        ]
    if newest.result not in (Result.DONE, Result.ROLLED_BACK, Result.ABORTED):
        return [f"the rollout ended as {newest.result!r}"]
    if not fleet.can_pass_checks(newest.desired):
        return [f"{newest.desired} is desired, which is bad"]
    problems = []
    for host in fleet.hosts.values():
        if host.departed or not host.should_run:
            continue
        failed = (
            any(
                outcome.id == host.id and outcome.step in ("failed", "sick")
                for outcome in newest.outcomes
            )
            and newest.result is Result.DONE
        )
        if not newest.desired.matches(host.service.running_state) and not failed:
            problems.append(
                f"{host.name} has {host.service.running_state}, not {newest.desired}: "
                f"{host.decision.reason}"
            )
        elif host.out_of_rotation or (
            host.service.serves_since(fleet.world.now) is None and not failed
        ):
            problems.append(f"{host.name} does not serve")
    return problems
