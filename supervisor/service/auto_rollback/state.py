"""Roll a service back to its last good state if a new release or spec fails.

A state is a release together with a spec, the file that holds the service's settings. This module
covers every way of changing either one, including `svc load`, an edited spec file, a bundle,
`stead apply`, a channel update and a job. In a group that uses rollouts, the rollout deploys and
rolls back releases instead (see rollout/).

- A new state is on trial until the service has served for a while. Any earlier failure, including a
  failed preparation, ends the trial immediately.
- A rollback restores the previous settings in the spec file and saves the failed ones next to it as
  `<name>.spec.failed`.
- The rollback targets are stored in the service's record, so a trial survives a supervisor restart.
  The record's `good` holds the last state that served and the last one that passed its trial. Its
  `choice` holds the release for the next start and, during a trial, the release to roll back to.

lifecycle/last_good.py decides which state counts as good.
"""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING

from msgspec.structs import replace

from hart.ident import Ident
from hart.version import ident_key
from steadlib.errors import SteadError
from supervisor.model.lifecycle.events import BACKOFF_STATES
from supervisor.model.lifecycle.last_good import GoodState, LocalRollback, restore_spec
from supervisor.model.lifecycle.release_choice import ReleaseChoice
from supervisor.model.spec.spec import ServiceSpec
from supervisor.service.part import ServicePart

if TYPE_CHECKING:
    from supervisor.service.instance import Service


class StateTrial(ServicePart):
    """The component that puts a service's new releases and specs on trial.

    `last_rollback` describes the last rollback by this supervisor process since the last load.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        record = service.records.current
        release = record.run.release
        # The release and the spec of the last start.
        self._started_state = GoodState(release, record.spec) if release is not None else None
        self.last_rollback: LocalRollback | None = None

    def forget_rollback(self) -> None:
        self.last_rollback = None

    def record_started(self, release: Ident) -> None:
        """Record that the service is starting with this release and the current spec."""
        self._started_state = GoodState(release, self._service.spec.render())

    def record_unused_binds(self, spec: ServiceSpec) -> None:
        """Update the running state before a spec is adopted without a restart.

        Binds that the release does not use need no trial, and a rollback must not remove them.
        """
        service, started = self._service, self._started_state
        if started is None or spec.binds == service.spec.binds:
            return
        if started.is_equivalent(GoodState(started.release, service.spec.render())):
            self._started_state = GoodState(started.release, spec.render())
            good_states = service.records.current.good
            service.records.save(good=good_states.with_replaced(started, self._started_state))

    def record_rollback_target(self) -> None:
        """Before a change, record the current state as good if the service is serving."""
        service = self._service
        machine = service.machine
        record = service.records.current
        if self._started_state is not None:
            # One crash after a long run does not make a state a bad one.
            is_failing = machine.state in BACKOFF_STATES or (
                machine.should_run and machine.consecutive_failures > 0 and not machine.was_stable
            )
            service.records.save(
                good=record.good.after_replacement(
                    self._started_state, is_serving=machine.serving, is_failing=is_failing
                )
            )

    def select_release(self, release: Ident) -> None:
        """Select the release for the next start."""
        self.record_rollback_target()
        record = self._service.records.current
        rollback_target = record.good.get_rollback_target(
            GoodState(release, self._service.spec.render())
        )
        # The release is only on trial if there is a different release to roll back to.
        base_release = (
            rollback_target.release
            if rollback_target is not None and rollback_target.release != release
            else None
        )
        self._service.records.save(
            choice=ReleaseChoice(release=release, fallback_release=base_release)
        )

    def on_trial_passed(self) -> None:
        """Mark the current state as good after it has served for the entire trial."""
        records = self._service.records
        choice = records.current.choice
        if self._started_state is not None:
            records.save(
                good=replace(
                    records.current.good,
                    last_serving=self._started_state,
                    last_stable=self._started_state,
                )
            )
        if choice is not None and choice.fallback_release is not None:
            is_upgrade = ident_key(choice.release) > ident_key(choice.fallback_release)
            verb = "updated" if is_upgrade else "downgraded"
            records.set_update_message(
                f"{verb} from {choice.fallback_release} to {choice.release}, which is serving"
            )
            records.save(choice=dataclasses.replace(choice, fallback_release=None))

    def on_failure(self, reason: str, *, started: bool = True) -> bool:
        """Handle a failure and return whether the service rolls back to an earlier state.

        `started` is false if the failure happened during the preparation.
        """
        service, records = self._service, self._service.records
        choice, good_states = records.current.choice, records.current.good
        if choice is None:
            return False
        current = GoodState(choice.release, service.spec.render())
        if started and not current.is_equivalent(self._started_state):
            return False  # The process that failed was started before the change.
        target = good_states.get_rollback_target(current)
        if target is None:
            return False
        self._restore_spec(target)
        remaining = good_states.without(current)
        # The restored state may fail too, so it stays on trial if there is an even older one.
        fallback = remaining.get_rollback_target(target)
        fallback_release = None
        if fallback is not None and fallback.release != target.release:
            fallback_release = fallback.release
        release_changed = target.release != choice.release
        records.save(
            good=remaining,
            choice=ReleaseChoice(
                release=target.release,
                fallback_release=fallback_release,
                quarantined=choice.release if release_changed else choice.quarantined,
                quarantine_reason=reason if release_changed else choice.quarantine_reason,
            ),
        )
        hook = service.start_log.failed_hook if started else ""
        self._report_rollback(choice.release, target.release, reason, hook)
        return True

    def _report_rollback(
        self, failed_release: Ident, restored_release: Ident, reason: str, hook: str
    ) -> None:
        """Record a rollback for the service's status. `hook` names the failed hook, if any."""
        release_changed = restored_release != failed_release
        self.last_rollback = LocalRollback(
            release=failed_release if release_changed else None,
            target_release=restored_release,
            reason=reason,
            hook=hook,
        )
        if release_changed:
            subject = str(failed_release)
            restored = str(restored_release)
        else:
            subject = f"{failed_release} with its new settings"
            restored = "the previous settings"
        self._service.records.set_update_message(
            f"{subject} failed ({reason}): rolled back to {restored}", restored_release
        )

    def _restore_spec(self, target: GoodState) -> None:
        service, specs = self._service, self._service.host.specs
        spec = restore_spec(service.spec, target)
        if spec == service.spec:
            return
        try:
            # If the spec has been changed again, leave it so that the new one is tried next.
            if specs.get(service.name) == service.spec:
                specs.restore_last_good(spec)
        except SteadError as error:
            service.host.journal.write(
                "spec",
                service.name,
                f"cannot restore the previous settings: {error}",
                level="warning",
            )
        else:
            service.apply_spec(spec)  # Apply the restored spec to the service.
