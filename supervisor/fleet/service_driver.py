"""Load, adopt, watch or unload one service of this host, as the fleet's declaration requires.

Each step observes the service, looks its action up in the state table, and carries that out. The
host's memory records the services that it *manages*, which it has loaded or adopted. A new service
starts in its group's *good* state, the release and configuration of the last successful rollout.
Later changes reach it through rollouts, which this driver only watches.

A service is *assigned* if the host has one of its roles. The memory names a revision that has
assigned it, and only a revision with that one in its *ancestry*, the revisions that it builds on,
can unload it. A group *awaits a step* while the rollout that decides its first state has yet to
begin.

A *successor* takes the ports or the data of a service that the file has removed, and that service
*gives way* to it. Before an unload, the *departure* waits until the group can spare this member,
and the *withdrawal* until its clients have left. A service's `released` lists the releases whose
release hook has run, so that a service which returns does not repeat its migrations.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, assert_never

from msgspec.structs import replace

from steadlib.errors import SteadError
from supervisor.api.commands.services.svc import load_admitted
from supervisor.api.commands.services.svc_wait import StartWatch
from supervisor.api.host import Host
from supervisor.base.control.client import ignore
from supervisor.cluster.departure.driver import Departure, Obstacle
from supervisor.cluster.departure.rules import Absence
from supervisor.cluster.rollout.core.decision import RolloutAction
from supervisor.cluster.rollout.core.steps import ACTIVE_STEPS
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.fleet import service_observer, service_replacements
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.host_reports import NO_PERMIT
from supervisor.fleet.core.owners import describe_revision
from supervisor.fleet.core.service_ownership import Managed
from supervisor.fleet.core.service_states import RULES, Action, State, classify
from supervisor.fleet.core.service_statuses import (
    CONVERGED,
    build_blocked,
    build_pending,
    build_status,
    describe_error,
)
from supervisor.fleet.core.status_types import Convergence, FleetService
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.memory_file import MemoryFile
from supervisor.fleet.package_installation import Installation
from supervisor.fleet.wait_for_clients import Withdrawal
from supervisor.model.groups.change_outcome import ChangeState
from supervisor.ring.permits import lacks_permit
from supervisor.service.instance import Service
from supervisor.service.jobs.running import (
    JobHold,
    find_client_job,
    format_stop_command,
    list_running_jobs,
)
from supervisor.service.manager import reconcile_all
from supervisor.service.status import redact_reason

LOST_ROLE_REASON: Final = "the service is leaving this host"


def _build_job_wait(job: str, member_id: str) -> FleetService:
    """Return the status of a wait without a limit. Only the command that watches it has one.

    The remedy is part of the reason, because a rename's error has the new service's next step.
    """
    command = format_stop_command(job, member_id[:8])
    return build_pending(f"waiting for the job {job} to finish (to interrupt it: {command})")


class ServiceDriver:
    """The driver of one service. The host calls `step` repeatedly."""

    def __init__(self, host: Host, name: str, memory: MemoryFile) -> None:
        self._host, self._name, self._memory = host, name, memory
        self._installation: Installation | None = None
        self._withdrawal: Withdrawal | None = None
        self._departure: Departure | None = None
        self._was_awaiting_step = False

    @property
    def _managed(self) -> Managed | None:
        return self._memory.current.services.get(self._name)

    def step(self, view: FleetView, assigned: Collection[str]) -> FleetService | None:
        """Act once, and return the service's status, or None if there is nothing left to report.

        `assigned` has the services that this host should run.
        """
        action = Action.NONE
        try:
            self._update_memory(view, is_assigned=self._name in assigned)
            state = classify(
                service_observer.observe_service(view, self._name, self._managed, assigned)
            )
            action = RULES[state].action
            if action is Action.FORGET:
                return None
            status = self._act(action, view, assigned) or self._describe(state, view)
        except SteadError as error:
            return describe_error(error)
        finally:
            self.end_tasks(except_for=action)
        if (service := self._host.services.get(self._name)) is None:
            return status
        if status.state is Convergence.CONVERGED:
            status = self._check_data(service) or status
        record = service.records.current
        job_release = str(record.choice.release) if service.spec.is_job and record.choice else ""
        return replace(status, version=record.pin, job_release=job_release)

    def end_tasks(self, *, except_for: Action = Action.NONE) -> None:
        """Cancel the background installation and the departure, unless still needed."""
        if self._installation is not None and except_for is not Action.LOAD:
            self._installation.cancel()
            self._installation = None
        if self._withdrawal is not None and except_for is not Action.UNLOAD:
            self._withdrawal.cancel()
            self._withdrawal = None
        if self._departure is not None and except_for is not Action.UNLOAD:
            self._departure.cancel()
            self._departure = None
        service = self._host.services.get(self._name)
        if service is not None and except_for not in (Action.UNLOAD, Action.GIVE_WAY):
            service.set_job_hold(JobHold.LEAVING, is_held=False)

    def _check_data(self, service: Service) -> FleetService | None:
        """Return the status of a service whose data needs a decision or a migration."""
        keeper = self._host.parts[DataKeeper]
        notice = keeper.find_share_notice(self._name)
        obstacle = notice or service.preparation.data_obstacle
        if obstacle is not None and obstacle.needs_operator and service.spec.should_run:
            return build_blocked(obstacle.reason, obstacle.next_step)
        reason = notice.reason if notice else keeper.describe_migration(self._name)
        if keeper.fails_restore(self._name):
            return build_status(Convergence.FAILED, reason)
        return build_pending(reason) if reason else None

    def _update_memory(self, view: FleetView, *, is_assigned: bool) -> None:
        """Forget a service that is gone for good, or note that the present revision assigns it."""
        managed = self._managed
        if managed is None:
            return
        if self._host.specs.get(self._name) is None and not self._may_return(view):
            self._memory.save_service(self._name, None)
        elif is_assigned and managed.assigned_in not in view.content.ancestry:
            self._memory.save_service(self._name, replace(managed, assigned_in=view.content.id))

    def _may_return(self, view: FleetView) -> bool:
        """Return whether the service has a successor that may still fail."""
        has_successor = any(item.former == self._name for item in view.replacements)
        return has_successor and self._name in view.list_retained()

    def _describe(self, state: State, view: FleetView) -> FleetService:
        rule = RULES[state]
        hint = rule.next_step
        if rule.remedy:
            command = f"stead --on {self._host.sys.hostname} svc {rule.remedy} {self._name}"
            hint = f"to follow the file: {command}"
        status = build_status(rule.convergence, rule.reason, hint)
        if state is State.OUTDATED:
            return replace(status, is_outdated=True)
        if state is State.AWAITING_SUCCESSOR and not view.list_assigned(self._name):
            return replace(status, is_blocked=True, next_step="stead fleet status")
        return status

    def _act(
        self, action: Action, view: FleetView, assigned: Collection[str]
    ) -> FleetService | None:
        """Carry out an action, and return a status if it is more precise than the table's."""
        match action:
            case Action.NONE | Action.FORGET:
                return None
            case Action.LOAD:
                return self._load(view, assigned)
            case Action.ADOPT:
                self._adopt(view)
                return None
            case Action.DISOWN:
                assert self._managed is not None
                # No revision has the empty ID in its ancestry, so none can unload the service.
                self._memory.save_service(self._name, replace(self._managed, assigned_in=b""))
                return None
            case Action.REWRITE:
                self._rewrite(view)
                return None
            case Action.WATCH_START:
                return self._watch_start(view)
            case Action.WATCH_ROLLOUT:
                return self._watch_rollout()
            case Action.UNLOAD:
                return self._unload(view)
            case Action.GIVE_WAY:
                return self._remove_spec()
            case _:
                assert_never(action)

    def _adopt(self, view: FleetView) -> None:
        current = self._host.specs.require(self._name)
        expected = service_observer.find_expected_spec(view, current)
        assert expected is not None
        if (spec := service_observer.build_adopted_spec(view, current, expected)) != current:
            self._host.specs.write(spec)
            reconcile_all(self._host)
        self._memory.save_service(self._name, Managed(expected, view.content.id))

    def _load(self, view: FleetView, assigned: Collection[str]) -> FleetService | None:
        """Load the service, or return what it waits for: its package or another service."""
        good = view.states.find_good_service(self._name)
        assert good is not None
        if not view.states.may_run_spec(good.group, good.spec):
            return build_blocked("its group has a spec from no recent file", "apply the file again")
        spec, package = parse_spec(good.spec), None
        self._was_awaiting_step = service_observer.is_awaiting_step(view, good.group)
        if not self._was_awaiting_step:  # Otherwise its first start installs the package.
            if self._installation is None or self._installation.inputs != (spec, good.state):
                self.end_tasks()
                self._installation = Installation(self._host, spec, good.state)
            if self._installation.obstacle is not None:
                return self._installation.obstacle
            package = self._installation.package
        for name in (*spec.after, *spec.requires_ready):
            if name in assigned and name not in self._host.services:
                return build_pending(f"waiting for {name} to be loaded")
        if host_ahead := service_replacements.find_host_ahead(view, spec, assigned):
            return build_pending(f"waiting for {host_ahead} to switch first")
        released = self._list_finished_releases(view)
        self._memory.save_service(self._name, Managed(good.spec, view.content.id, is_starting=True))
        self._log(f"follows {describe_revision(view.owner, view.document.revision)}")
        load_admitted(self._host, spec, package, ignore)
        if released and (service := self._host.services.get(self._name)) is not None:
            service.records.save(released=released)
        return None

    def _list_finished_releases(self, view: FleetView) -> tuple[str, ...]:
        """Return the releases whose hook has run before a return, or for the data that it gets."""
        if self._managed is not None:
            return self._managed.released
        data = view.declaration.data.get(self._name)
        source = self._host.services.get(data.source) if data is not None else None
        return source.records.current.released if source is not None else ()

    def _rewrite(self, view: FleetView) -> None:
        """Give a service that has never started its group's good spec and configuration."""
        good, service = view.states.find_good_service(self._name), self._host.services[self._name]
        assert good is not None
        state = RolloutTarget(
            release=None, config=good.state.config, config_hash=good.state.config_hash
        )
        reason = f"{state} is the desired state of {good.group}"
        self._host.rollouts.declared.switch(service, good.group, state, reason)

    def _watch_start(self, view: FleetView) -> FleetService | None:
        """Return the status of a first start, and note in the memory when it has succeeded."""
        service, managed = self._host.services.get(self._name), self._managed
        if service is None or managed is None:
            return None
        spec = service.spec
        if lacks_permit(self._host.ring, str(spec.service_group)) and spec.should_run:
            return NO_PERMIT
        # Once the step has decided the state to start in, the service tries again at once.
        if self._was_awaiting_step and not service_observer.is_awaiting_step(
            view, spec.service_group
        ):
            self._was_awaiting_step = False
            service.preparation.retry()
        obstacle = self._host.parts[DataKeeper].find_obstacle(service)
        if obstacle is not None and spec.should_run:
            if obstacle.needs_operator:
                return build_blocked(obstacle.reason, obstacle.next_step)
            return build_pending(obstacle.reason)
        if spec.should_run and not spec.is_job:
            outcome = StartWatch(self._host, self._name).observe()
            if outcome.state is not ChangeState.APPLIED:
                # The coming state may be the fix. Its rollout decides whether that fails too.
                may_be_fixed = service_observer.is_about_to_change(view, spec.service_group)
                has_failed = outcome.state is ChangeState.FAILED
                has_failed |= service.preparation.keeps_rejecting_input
                is_final = has_failed and not may_be_fixed
                state = Convergence.FAILED if is_final else Convergence.PENDING
                reason = str(outcome.data.get("failure") or outcome.reason)
                return build_status(state, redact_reason(service, reason))
        elif not spec.is_job and not service.is_down:
            return build_pending("stopping")
        self._memory.save_service(self._name, replace(managed, is_starting=False))
        return CONVERGED

    def _watch_rollout(self) -> FleetService | None:
        """Report why the service cannot catch up with its group, if the rollout driver knows."""
        if (service := self._host.services.get(self._name)) is None:
            return None
        member = self._host.rollout_driver.local_members.get(service.spec.service_group)
        if member is None or member.decision.action is not RolloutAction.WAIT:
            return None
        if member.local_state.report.step in ACTIVE_STEPS:
            return None  # It is switching, and the rollout judges the result.
        rollout = self._host.rollouts.get_rollout(member.group)
        if rollout is None or rollout.desired.has_same_config(member.get_running_state()):
            return None
        return build_status(Convergence.FAILED, redact_reason(service, member.decision.reason))

    def _unload(self, view: FleetView) -> FleetService | None:
        """Unload the service in its turn, and once its clients have left."""
        if (service := self._host.services.get(self._name)) is not None:
            is_moving = service_observer.has_other_hosts(view, self._name)
            if is_moving and (obstacle := self._advance_departure(view, service)):
                return build_pending(f"waiting for {obstacle.concern.value}: {obstacle.reason}")
            self._withdrawal = self._withdrawal or Withdrawal(service)
            if not self._withdrawal.is_complete(view.declaration.services, is_moving=is_moving):
                return None
            is_irreplaceable = service.handover.is_leader or not is_moving
            if is_irreplaceable and (client_job := find_client_job(service)):
                return _build_job_wait(*client_job)
        return self._remove_spec()

    def _remove_spec(self) -> FleetService:
        """Unload the service as soon as its running jobs have finished."""
        service, managed = self._host.services.get(self._name), self._managed
        if service is not None and (jobs := list_running_jobs(service)):
            service.set_job_hold(JobHold.LEAVING, is_held=True)
            return _build_job_wait(jobs[0], self._host.sys.member_id)
        if service is not None and managed is not None:
            released = service.records.current.released
            self._memory.save_service(self._name, replace(managed, released=released))
        self._log("is no longer declared for this host; its data and logs are kept")
        self._host.specs.remove(self._name)
        reconcile_all(self._host)
        return build_pending("unloading")

    def _advance_departure(self, view: FleetView, service: Service) -> Obstacle | None:
        if lacks_permit(self._host.ring, str(service.spec.service_group)):
            return None  # The group no longer counts this host, and would never give it a turn.
        self._departure = self._departure or Departure(
            self._host.leases, Absence.LOST_ROLE, LOST_ROLE_REASON, only=service.spec.service_group
        )
        expects_replica = any(
            status.state is Convergence.PENDING and not status.is_blocked
            for status in view.list_statuses(self._name)
        )
        return self._departure.advance(expects_replica=expects_replica)

    def _log(self, text: str) -> None:
        self._host.journal.write("spec", self._name, text)
