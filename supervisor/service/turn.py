"""Take a service's turns to restart, and acknowledge the requests of its group's other members.

The decisions are made in groups/turns.py. A member's round, and whether it holds a turn, are saved
before they are published, so that the next supervisor keeps the promises of this one.
"""

from __future__ import annotations

import asyncio
from math import inf
from typing import TYPE_CHECKING, Final

from steadlib.limits import STOP_ALL_TIMEOUT_S
from supervisor.base import clock
from supervisor.model.groups import turns
from supervisor.model.groups.census import Census, GroupMember, TurnReport, TurnStep
from supervisor.model.groups.turns import HELD_STEPS, RolloutRole, TurnInputs, TurnState
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.spec.spec import Strategy
from supervisor.ring import permits
from supervisor.service.part import ServicePart

if TYPE_CHECKING:
    from supervisor.service.instance import Service

POLL_S: Final = 0.5  # The interval between decisions while this member wants or holds a turn.
# A reservation must last until the shutdown reaches the service. It expires if no reboot follows.
RESERVATION_S: Final = STOP_ALL_TIMEOUT_S + 30.0
REBOOT_CAUSE: Final = "the host is about to reboot"


class Turn(ServicePart):
    """The component that keeps a service's restarts within its group's `max-unavailable`."""

    def __init__(self, service: Service) -> None:
        self._service = service
        record = service.records.current
        step = TurnStep.ACTIVE if record.holds_turn else TurnStep.IDLE
        self._state = TurnState(report=TurnReport(record.turn_round, step), began_at=clock.now())
        self._cause = ""  # The reason why the service wants a turn, or "" if it wants none.
        self._failover_since = inf
        self._excluded_at = -inf  # The last time at which it had to wait for a permit.
        self._reserved_until: dict[str, float] = {}  # By cause.
        self._created_at = self._reason_changed_at = clock.now()
        self._members: tuple[GroupMember, ...] = ()  # The group at the last decision.
        self._poll_task: asyncio.Task[None] | None = None

    @property
    def report(self) -> TurnReport:
        return self._state.report

    @property
    def is_reserved(self) -> bool:
        """Whether the service wants or holds a turn for a departure or an operator's restart."""
        return bool(self._reservation_cause)

    @property
    def _reservation_cause(self) -> str:
        causes = (cause for cause, until in self._reserved_until.items() if clock.now() < until)
        return next(causes, "")

    @property
    def is_group_mostly_down(self) -> bool:
        host = self._service.host
        members = host.sync.render_census.members(self._service.spec.service_group)
        return turns.are_most_others_down(members, host.sys.member_id)

    @property
    def wait_reason(self) -> str:
        """Why the service wants a turn and what it is waiting for, or "" if it is not waiting."""
        if not self._wants_turn or self.report.step in HELD_STEPS or not self._state.wait_reason:
            return ""
        cause = self._cause or self._reservation_cause
        return f"{cause}; waiting for a turn: {self._state.wait_reason}"

    @property
    def blocker(self) -> str:
        """What the last decision was waiting for."""
        return self._state.wait_reason

    @property
    def is_cluster(self) -> bool:
        """Whether the group is a rolling one whose templates name its peers."""
        service, prepared = self._service, self._service.run.prepared
        names_peers = prepared is not None and prepared.templates.uses_peers
        return service.spec.strategy is Strategy.ROLLING and names_peers

    @property
    def is_stalled(self) -> bool:
        """Whether the service has waited for the same thing beyond the progress deadline."""
        waited_s = clock.now() - self._reason_changed_at
        return bool(self.wait_reason) and waited_s >= self._service.spec.policy.progress_s

    def request(self, cause: str, *, is_failover: bool = False) -> bool:
        """Return whether the service may restart now. If not, it is rerendered when it may.

        `is_failover` is true if the restart replaces a member that is gone.
        """
        if self._needs_turn:
            if not self._cause:
                self._failover_since = inf
            if is_failover:
                self._failover_since = min(self._failover_since, clock.now())
            self._cause = cause
            self._decide()
        if self._may_restart:
            self._cause = ""
        return not self._cause

    def cancel_request(self) -> None:
        if self._cause:
            self._cause = ""
            self._decide()

    def reserve(self, cause: str = REBOOT_CAUSE) -> bool:
        """Request a turn for a departure or a restart, and return whether the service may stop now.

        The turn is kept while the service continues to run, and is still held after the reboot.
        """
        if not self._carries_load and self.report.step not in HELD_STEPS:
            return True
        self._reserved_until[cause] = clock.now() + RESERVATION_S
        self._update()
        return self.report.step in HELD_STEPS

    def cancel_reservation(self, cause: str = REBOOT_CAUSE) -> None:
        self._reserved_until.pop(cause, None)
        self._update()

    def find_rollout_blocker(self) -> str:
        """Announce this member's role in the rollout, and return what delays its switch, if any."""
        self._decide()
        return self._state.wait_reason if self._carries_load else ""

    def on_census(self, census: Census) -> None:
        group = str(self._service.spec.service_group)
        if census.members(group) is not self._members and (
            self._is_busy or turns.has_news(self._state, census, group)
        ):
            self._update()

    def before_stop(self) -> None:
        """Drop the request, because the next process starts with the latest files."""
        self.cancel_request()

    @property
    def _wants_turn(self) -> bool:
        return bool(self._cause) or self.is_reserved

    @property
    def _carries_load(self) -> bool:
        return self._service.serving and not self._service.registration.is_unhealthy_everywhere

    @property
    def _rollout_role(self) -> RolloutRole:
        return self._service.host.rollout_driver.get_role(self._service.spec.service_group)

    @property
    def _needs_turn(self) -> bool:
        return self._carries_load and self._rollout_role is not RolloutRole.SWITCHING

    @property
    def _may_restart(self) -> bool:
        return self.report.step in HELD_STEPS or not self._needs_turn

    def _update(self) -> None:
        """Decide again, and have a waiting service apply its change if it may."""
        self._decide()
        may_write_files = self._service.files.wants_turn and self.is_group_mostly_down
        if self._cause and (self._may_restart or may_write_files):
            self._service.queue_rerender()

    def _decide(self) -> None:
        service, host = self._service, self._service.host
        previous = self._state
        # Use the census of the rendered files, so that a turn never begins with outdated ones.
        self._members = host.sync.render_census.members(service.spec.service_group)
        self._state = turns.advance(previous, self._collect_inputs())
        if self.wait_reason and self._state.wait_reason != previous.wait_reason:
            self._reason_changed_at = clock.now()
            host.journal.write("service", service.name, self.wait_reason)
        if self.report != previous.report:
            holds_turn = self.report.step in HELD_STEPS
            service.records.save(turn_round=self.report.round, holds_turn=holds_turn)
            service.published.update()
        if self._is_busy and (self._poll_task is None or self._poll_task.done()):
            self._poll_task = service.error_boundary.spawn(self._poll, "waiting for a turn")

    def _collect_inputs(self) -> TurnInputs:
        service, group = self._service, self._service.spec.service_group
        rebooting = service.host.sync.render_census.rebooting
        is_healthy = (
            service.serving
            and service.is_up_to_date
            and service.files.is_settled
            and not service.registration.wait_reason
            and not service.reconfiguration.last_error
            and not service.starting_processes
        )
        # A service that the operator has stopped has nothing to recover from.
        is_stopped = service.machine.state is ServiceState.DOWN and not service.spec.should_run
        return TurnInputs(
            member_id=service.host.sys.member_id,
            members=self._members,
            rebooting=[member for member in rebooting if member.group == group],
            inactive=service.host.sync.render_census.inactive.get(str(group), ()),
            is_cluster=self.is_cluster,
            electors=service.host.leases.list_elector_ids(group) if self.is_reserved else (),
            policy=service.spec.policy,
            now=clock.now(),
            wants_turn=self._wants_turn,
            failover_since=self._failover_since if self._cause else inf,
            is_reserved=self.is_reserved,
            is_healthy=is_healthy or is_stopped,
            has_failed=service.machine.outage is not None or bool(service.failing_processes),
            is_group_known=self._is_group_known,
            exclusion_reason=self._track_exclusion(),
            rollout=self._rollout_role,
        )

    def _track_exclusion(self) -> str:
        """Return why the group's other hosts may not see this member, or an empty string."""
        service = self._service
        if reason := permits.explain_exclusion(service.host.ring, str(service.spec.service_group)):
            self._excluded_at = clock.now()
        elif clock.now() < self._excluded_at + permits.PERMIT_SPREAD_S:
            return "this host has only just received its permit"
        return reason

    @property
    def _is_group_known(self) -> bool:
        """Whether the census is complete, or the hosts that it lacks have had time to restart."""
        if len(self._members) > 1:  # Other hosts' facts are not stored, so one has responded.
            return True
        ring = self._service.host.ring
        is_recent = clock.now() - self._created_at < self._service.spec.policy.deadline_s
        return not (is_recent and ring.had_peers and not ring.list_peers())

    @property
    def _is_busy(self) -> bool:
        wants_or_holds_turn = self._wants_turn or self.report.step is not TurnStep.IDLE
        return wants_or_holds_turn and not self._service.is_unloading

    async def _poll(self) -> None:
        while self._is_busy:
            await asyncio.sleep(POLL_S)
            self._update()
