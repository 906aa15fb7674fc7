"""Bring one service of this host to its declared spec: admit it, take a turn, and watch it."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from steadlib.errors import NotFoundError, SteadError
from steadlib.recovery import Recovery, classify_error
from supervisor.api.commands.services import host_file
from supervisor.api.commands.services.svc import load_admitted
from supervisor.api.commands.services.svc_wait import StartWatch
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ignore
from supervisor.base.text import one_line
from supervisor.features.fleet.core import ownership
from supervisor.features.fleet.core.declaration import parse_spec
from supervisor.features.fleet.core.document import Content
from supervisor.features.fleet.core.ownership import Failure, Managed, Target, Trial
from supervisor.features.fleet.core.reports import NO_PERMIT
from supervisor.features.fleet.memory import MemoryFile
from supervisor.features.fleet.messages import Convergence, FleetService
from supervisor.features.fleet.withdrawal import Withdrawal
from supervisor.features.symptoms.waits import redact_reason
from supervisor.model.groups.census import UpdateOutcome
from supervisor.model.groups.change_outcome import ChangeState
from supervisor.model.groups.turns import RolloutRole
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.spec.spec import BindingMode, ReconcileAction, ServiceSpec, reconcile
from supervisor.ring.permits import lacks_permit
from supervisor.service.instance import Service
from supervisor.service.manager import isolate_errors, reconcile_all

TURN_CAUSE: Final = "the fleet's declaration has changed"
RETRY_S: Final = 10.0
LOOKUP_S: Final = 3.0  # A longer attempt has found the package that was missing.
REASON_MAX: Final = 300  # The reasons of all services share one fact.
STOPPING_STATES: Final = (ServiceState.DRAINING, ServiceState.STOPPING, ServiceState.FINISHING)
CONVERGED: Final = FleetService(state=Convergence.CONVERGED)


def build_status(state: Convergence, reason: str, next_step: str = "") -> FleetService:
    return FleetService(
        state=state, reason=one_line(reason, REASON_MAX), next_step=one_line(next_step, REASON_MAX)
    )


def build_pending(reason: str) -> FleetService:
    return build_status(Convergence.PENDING, reason)


def describe_error(error: SteadError) -> FleetService:
    if classify_error(error) is Recovery.PERMANENT and not isinstance(error, NotFoundError):
        return build_status(Convergence.FAILED, str(error), error.next)
    hint = error.next
    if isinstance(error, NotFoundError) and error.data.get("channels") == {}:
        hint = "correct the ident, or upload the package: stead pkg upload FILE --channel CHANNEL"
    return replace(build_status(Convergence.PENDING, str(error), hint), is_blocked=True)


class Admission:
    """The installation and validation of a spec, which is repeated until it succeeds."""

    def __init__(self, host: Host, spec: ServiceSpec, release: Ident | None) -> None:
        self.spec, self.release = spec, release
        self.package: InstalledPackage | None = None
        self.obstacle: FleetService | None = build_pending(f"installing {spec.ident}")
        self._was_missing = False
        self.task = host.tasks.create_task(self._run(host), name=f"admission of {spec.name}")

    async def _run(self, host: Host) -> None:
        while True:
            with isolate_errors(host, self.spec.name, "admission"):
                await self._attempt(host)
            if self.obstacle is None:
                return
            await asyncio.sleep(RETRY_S * host.random_source.uniform(0.5, 1))

    async def _attempt(self, host: Host) -> None:
        spec = self.spec
        timer = asyncio.get_running_loop().call_later(LOOKUP_S, self._report_download)
        try:
            host.specs.check_capacity([spec.name])
            release = self.release or host_file.get_release_to_keep(host, spec)
            self.package = await host_file.admit_with_fallback(host, spec, release, ignore)
        except SteadError as error:
            self.obstacle = describe_error(error)
            self._was_missing = isinstance(error, NotFoundError)
        else:
            self.obstacle = None
        finally:
            timer.cancel()

    def _report_download(self) -> None:
        if self._was_missing:
            self.obstacle = build_pending(f"installing {self.spec.ident}")


class ServiceDriver:
    """The convergence of one service. `list_peers` returns its status on the other hosts."""

    def __init__(
        self,
        host: Host,
        name: str,
        memory: MemoryFile,
        list_peers: Callable[[], list[FleetService]],
    ) -> None:
        self._host, self._name, self._memory, self._list_peers = host, name, memory, list_peers
        self._admission: Admission | None = None
        self._withdrawal: Withdrawal | None = None
        self._is_late = False  # Whether the change had succeeded elsewhere when it arrived here.
        self._trial_began_at = clock.now()
        self._needs_turn = self._needs_admission = self._needs_withdrawal = False

    @property
    def _managed(self) -> Managed | None:
        return self._memory.current.services.get(self._name)

    @property
    def _service(self) -> Service | None:
        return self._host.services.get(self._name)

    def step(self, content: Content, assigned: list[str]) -> FleetService | None:
        """Do what is possible now. Return the status, or None if nothing is left to manage."""
        self._needs_turn = self._needs_admission = self._needs_withdrawal = False
        try:
            current = self._host.specs.get(self._name)
            if current is None and self._service is not None:
                return build_pending("unloading")
            if current is None:
                self._memory.save_service(self._name, None)
            if self._name in assigned:
                return self._converge(content, current, assigned)
            return self._remove(content, current)
        except SteadError as error:
            return describe_error(error)
        finally:
            self._release_unneeded()

    def pause(self) -> None:
        self._needs_turn = self._needs_admission = self._needs_withdrawal = False
        self._release_unneeded()

    def _release_unneeded(self) -> None:
        if not self._needs_admission and self._admission is not None:
            self._admission.task.cancel()
            self._admission = None
        if not self._needs_withdrawal and self._withdrawal is not None:
            self._withdrawal.cancel()
            self._withdrawal = None
        if not self._needs_turn and (service := self._service) and service.turn.is_reserved:
            service.turn.cancel_reservation(TURN_CAUSE)

    def _remove(self, content: Content, current: ServiceSpec | None) -> FleetService | None:
        managed = self._managed
        if managed is None or current is None:
            return None
        if not ownership.may_unload(managed, content) or not ownership.is_untouched(
            managed, current
        ):
            self._memory.save_service(self._name, replace(managed, assigned_in=b""))
            return self._describe_manual("is no longer declared for this host, but was kept")
        successors = [peer.state for peer in self._list_peers()]
        is_moving = bool(successors) or ownership.expects_hosts(self._name, content)
        is_needed = current.should_run and not current.is_job
        if is_needed and is_moving and Convergence.CONVERGED not in successors:
            reason = "stays loaded until one of its declared hosts runs it"
            status = build_status(Convergence.PENDING, reason, "stead fleet status")
            return replace(status, is_blocked=not successors)
        if (service := self._service) is not None:
            self._needs_withdrawal, self._withdrawal = True, self._withdrawal or Withdrawal(service)
            if not self._withdrawal.is_complete(content.declaration.services, is_moving=is_moving):
                return build_pending("waiting for its clients to switch")
        self._log("is no longer declared for this host; its data and logs are kept")
        self._host.specs.remove(self._name)
        reconcile_all(self._host)
        return build_pending("unloading")

    def _converge(
        self, content: Content, current: ServiceSpec | None, assigned: list[str]
    ) -> FleetService:
        status = self._watch_trial(content, current)
        managed = self._managed
        target, failure = ownership.choose_target(
            self._name,
            content,
            self._memory.current.rejections,
            managed.failure if managed else None,
        )
        if current is not None and not (managed and ownership.is_untouched(managed, current)):
            if not ownership.has_settings(current, parse_spec(target.spec)):
                return self._describe_manual("was loaded or changed by hand, and differs")
            managed = Managed(target.spec, content.id)
        if managed is not None and managed.assigned_in not in content.ancestry:
            managed = replace(managed, assigned_in=content.id)
        spec = ownership.build_spec(target, managed, current)
        if managed is not None and spec == current:
            managed = replace(managed, spec=target.spec)
        self._memory.save_service(self._name, managed)
        if spec != current:
            obstacle = self._prepare(target, spec, assigned)
            status = obstacle or self._write(content, target, spec, current)
        elif spec.desired is not parse_spec(target.spec).desired:
            if spec.should_run:
                return self._describe_manual("was started by hand", "stop")
            stopped = self._describe_manual("was stopped by an operator", "start")
            return replace(stopped, state=Convergence.STOPPED)
        if not failure:
            return status
        if status.state is Convergence.PENDING:
            return replace(status, reason=f"rolling back: {failure}", is_undone=True)
        hint = "correct the service in the file, and apply it again"
        undone = build_status(Convergence.FAILED, f"rolled back: {failure}", hint)
        return replace(undone, is_undone=True)

    def _prepare(
        self, target: Target, spec: ServiceSpec, assigned: list[str]
    ) -> FleetService | None:
        """Return what delays the writing of a spec, if anything."""
        self._needs_admission = True
        if self._admission is None or self._admission.spec != spec:
            if self._admission is not None:
                self._admission.task.cancel()
            release = ownership.find_release_to_restore(target, self._managed)
            self._admission = Admission(self._host, spec, release)
            self._is_late = self._service is not None and CONVERGED in self._list_peers()
        if self._admission.obstacle is not None:
            return self._admission.obstacle
        for name in (*spec.after, *spec.requires_ready):
            if name in assigned and name not in self._host.services:
                return build_pending(f"waiting for {name} to be loaded")
        service = self._service
        if service is None or reconcile(service.spec, spec).action is not ReconcileAction.REPLACE:
            return None
        if reason := self._find_restart_blocker(service, spec):
            return build_pending(reason)
        self._needs_turn = True
        if not service.turn.reserve(TURN_CAUSE):
            return build_pending("waiting for its turn to restart")
        # A host that has moved to another group no longer holds a turn in this one.
        if spec.group != service.spec.group and any(
            peer.is_on_trial for peer in self._list_peers()
        ):
            return build_pending("waiting for its turn to restart")
        return None

    def _find_restart_blocker(self, service: Service, spec: ServiceSpec) -> str:
        host, machine = self._host, service.machine
        if host.rollout_driver.get_role(service.spec.service_group) is RolloutRole.SWITCHING:
            return "waiting for a rollout"
        managed = self._managed
        is_proven = managed is not None and managed.trial is None and managed.failure is None
        is_restarting = not service.serving and machine.state is not ServiceState.WAITING
        is_restarting &= not machine.passed_trial or machine.state in STOPPING_STATES
        if is_proven and is_restarting and machine.outage is None:
            return "waiting for the current start to finish"
        # A failure of the new spec would otherwise roll the secret back.
        if (
            is_proven
            and service.serving
            and any(
                report.outcome is UpdateOutcome.PENDING and report.good_stamp
                for report in service.secret_trial.reports.values()
            )
        ):
            return "waiting for the trial of a changed secret"
        if service.serving and spec.binding_mode is BindingMode.STRICT:
            for bind in sorted(set(spec.binds) - set(service.spec.binds)):
                if not host.census.serving_members(bind.group):
                    return f"waiting for {bind.group} to serve"
        return ""

    def _write(
        self, content: Content, target: Target, spec: ServiceSpec, current: ServiceSpec | None
    ) -> FleetService:
        assert self._admission is not None
        service, package = self._service, self._admission.package
        managed = self._managed or Managed("", content.id)
        is_serving = service is not None and service.serving
        trial = Trial(target.id, self._render(managed, current) if current else "")
        if reconcile(current, spec).action is ReconcileAction.REPLACE:
            trial = replace(
                trial, was_serving=is_serving, is_decisive=is_serving and not self._is_late
            )
        elif managed.trial is not None and managed.trial.was_serving:
            trial = replace(managed.trial, target_id=target.id)  # The earlier restart may yet fail.
        failure = None if target.id else managed.failure
        managed = Managed(target.spec, managed.assigned_in, trial, failure)
        choice = service.records.current.choice if service is not None else None
        if choice is not None and choice.release.satisfies(self._admission.release or spec.ident):
            package = None  # Selecting a release would lift a quarantine or undo a rollout.
        elif choice is not None and not target.is_rollback:
            managed = replace(managed, former_release=str(choice.release))
        self._memory.save_service(self._name, managed)
        self._log(f"follows revision {self._memory.current.revision} of the fleet's declaration")
        load_admitted(self._host, spec, package, ignore)
        self._trial_began_at = clock.now()
        return replace(build_pending("starting"), is_on_trial=trial.was_serving)

    def _watch_trial(self, content: Content, current: ServiceSpec | None) -> FleetService:
        """Record the result of the last written spec once it is known, and return the status."""
        managed, service = self._managed, self._service
        if managed is None or (trial := managed.trial) is None or not service or not current:
            return CONVERGED
        rollback = service.state_trial.last_rollback
        if not ownership.has_settings(current, parse_spec(managed.spec)):
            if rollback is not None and trial.previous:
                self._record_failure(content, managed, current, rollback.reason)
            else:
                self._interrupt_trial(managed, trial)
            return build_pending("starting")
        if not current.should_run or current.is_job:
            self._interrupt_trial(managed, trial)
            return CONVERGED if current.is_job or service.is_down else build_pending("stopping")
        if not trial.was_serving and lacks_permit(self._host.ring, str(current.service_group)):
            return NO_PERMIT
        policy, trial_s = current.policy, service.machine.plan.trial_s
        period_s = max(policy.min_healthy_s, trial_s) if trial.was_serving else None
        outcome = StartWatch(self._host, self._name, period_s=period_s).observe()
        if outcome.state is ChangeState.APPLIED:
            self._memory.save_service(self._name, replace(managed, trial=None))
            return CONVERGED
        outcome = replace(outcome, reason=redact_reason(service, outcome.reason))
        is_overdue = clock.now() - self._trial_began_at > policy.deadline_s and not outcome.trial_s
        if trial.was_serving and (outcome.state is not ChangeState.PENDING or is_overdue):
            self._record_failure(content, managed, current, outcome.reason)
        elif outcome.state is ChangeState.FAILED:
            return build_status(Convergence.FAILED, outcome.reason)
        # A turn ends by itself after `min_healthy_s`, which may be shorter than the trial.
        self._needs_turn = not outcome.trial_s or policy.min_healthy_s < trial_s
        return replace(build_pending(outcome.reason), is_on_trial=trial.was_serving)

    def _interrupt_trial(self, managed: Managed, trial: Trial) -> None:
        """Treat the next start as a first one, which has no deadline and no say on other hosts."""
        trial = Trial(trial.target_id, trial.previous)
        self._memory.save_service(self._name, replace(managed, trial=trial))

    def _record_failure(
        self, content: Content, managed: Managed, current: ServiceSpec, cause: str
    ) -> None:
        trial, change = managed.trial, content.changes[self._name]
        assert trial is not None
        reason = one_line(f"failed on {self._host.sys.hostname}: {cause}", REASON_MAX)
        if trial.is_decisive and trial.target_id == change.id and change.fallback:
            self._memory.save(rejections={change.id: reason, **self._memory.current.rejections})
        spec = self._render(managed, current)
        failure = Failure(trial.target_id, reason, trial.previous)
        if not trial.target_id and managed.failure is not None:  # The rollback has failed too.
            failure = replace(managed.failure, previous=spec)
        self._memory.save_service(
            self._name, replace(managed, spec=spec, trial=Trial(""), failure=failure)
        )

    @staticmethod
    def _render(managed: Managed, current: ServiceSpec) -> str:
        """Return the text of the current spec without an operator's start or stop."""
        return dataclasses.replace(current, desired=parse_spec(managed.spec).desired).render()

    def _describe_manual(self, reason: str, verb: str = "unload") -> FleetService:
        hint = f"to follow the file: stead --on {self._host.sys.hostname} svc {verb} {self._name}"
        return build_status(Convergence.MANUAL, reason, hint)

    def _log(self, text: str) -> None:
        self._host.journal.write("spec", self._name, text)
