"""Rerender a running service's files after a ring or spec change, and apply the result.

template_rendering/core/restart_or_reload.py decides which action a difference requires, and
timing.py beside it decides when. A changed secret always waits for the service's turn (see
../turn.py). The process keeps its files until then.

If rendering fails, the old files are kept and the reason is displayed. The exception is a leader
whose lease has expired. If its process cannot be notified, it is stopped, because another member
will soon be the leader.

A leader holds a time-limited lease. The lease's token, called the term, is 0 on other members. The
service's record stores what the process was given: the digests of its files (`applied`), the
inputs of the templates (`basis`) and the configuration version (`revision`).
The reconfigure hook runs once for each version of the files. That version then counts as applied,
even if the hook fails.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, assert_never

from steadlib.errors import SteadError
from supervisor.model.groups.census import Census, TurnStep
from supervisor.model.lifecycle.events import UP_STATES, Event, ServiceEvent
from supervisor.model.spec.spec import ServiceGroup, Strategy, Topology
from supervisor.model.template_rendering.core import restart_or_reload
from supervisor.model.template_rendering.core.membership import is_failover
from supervisor.model.template_rendering.core.restart_or_reload import FileAction
from supervisor.model.template_rendering.core.timing import (
    Change,
    Timing,
    choose_timing,
    has_new_leader,
    restore_bound_leader,
    restore_leader,
)
from supervisor.model.template_rendering.other_version import (
    digest_inputs,
    find_differing_files,
    get_stead_version,
    is_caused_by_upgrade,
)
from supervisor.model.template_rendering.release import PreparedRelease, Rendering
from supervisor.service.config_files.lost_servers import has_lost_servers
from supervisor.service.config_files.restart_delay import RestartDelay
from supervisor.service.part import ServicePart

if TYPE_CHECKING:
    from supervisor.service.instance import Service


class Reconfiguration(ServicePart):
    """The component that applies file changes to a running service.

    `is_hook_running` is true while the reconfigure hook is running or about to run. `last_error`
    describes the failure of the hook's last run for the current process.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        self.delay = RestartDelay(service)
        self._hook_task: asyncio.Task[None] | None = None
        self.is_hook_running = False
        self.is_hook_postponed = False  # Whether the hook waits for the process to be ready.
        self._has_written_early = False  # Whether the files have changed before that hook.
        self.last_error = ""
        # Whether the hook is running only because other members changed.
        self._has_same_config = False
        # Whether a rerender was requested while the hook was running.
        self._is_rerender_postponed = False
        # The rendering that the hook has just applied, if no input has changed since.
        self._applied_rendering: Rendering | None = None

    @property
    def keeps_configuration(self) -> bool:
        """Whether the hook is running for a process whose configuration has not changed.

        The configuration report is left unchanged in that case. Otherwise, every change to one
        member would make all members that depend on it publish two updates to the ring.
        """
        return self.is_hook_running and self._has_same_config

    @property
    def was_leader(self) -> bool:
        """Whether the process was configured as the leader, or was then told there is none."""
        rendering = self._service.run.rendering
        if self._service.records.current.run.term != 0:
            return True
        return rendering is not None and rendering.has_placeholder_leader

    @property
    def has_lost_leadership(self) -> bool:
        """Whether the process is configured as the leader although this host lost the lease."""
        service = self._service
        return (
            service.records.current.run.term != 0
            and service.host.leases.token(service.spec.service_group) is None
        )

    def _fence(self, error: str) -> ServiceEvent:
        """Return the event that restarts a former leader which cannot be told of its new role."""
        reason = (
            f"this host is no longer the leader of {self._service.spec.service_group}, and the "
            f"service could not be reconfigured: {error}"
        )
        return ServiceEvent(event=Event.RESTART, reason=reason, is_fencing=True)

    def _may_hand_over(self, rendering: Rendering) -> bool:
        """Return whether a leader gives up its lease before it restarts with these files.

        It does not if it restarts in order to become the leader. Nor does it while other members
        wait for their turns, because a new leader could restart all of them at once.
        """
        service = self._service
        members = service.host.census.reachable_members(service.spec.service_group)
        return (
            rendering.term == service.records.current.run.term
            and service.turn.report.step in (TurnStep.ACTIVE, TurnStep.ROLLOUT)
            and not any(member.turn and member.turn.step is TurnStep.WAITING for member in members)
        )

    async def rerender(self) -> ServiceEvent | None:
        """Rerender the files and return the required restart or reconfigure event, if any."""
        service = self._service
        if service.machine.state in UP_STATES and service.run.prepared is not None:
            await service.relays.prepare(service.run.prepared, is_starting=False)
        hook_rendering = self._applied_rendering
        self._applied_rendering = None
        if service.machine.state not in UP_STATES or service.run.prepared is None:
            return None
        if self.is_hook_running:
            self._is_rerender_postponed = True
            if (
                not self.has_lost_leadership
                or service.run.rendering is None
                or not service.run.rendering.term
            ):
                return None  # The files are checked again after the hook finishes.
            # Cancel the running hook, which would tell the process that it is the leader.
            self.before_stop()
        if service.run.is_adopted and not service.host.sync.is_initial_sync_complete:
            # Rendering now would omit the other members. The files are checked again after the
            # initial sync.
            return None
        service.files.refresh(service.run.prepared)
        applied = service.run.rendering if service.configuration.is_applied else None
        reusable_rendering = hook_rendering if hook_rendering is applied else None
        prepared = service.run.prepared
        try:
            rendering = self._render(prepared, reusable_rendering)
            leaders = find_changed_bound_leaders(service, prepared, rendering)
            verdict = self._choose_action(prepared, rendering, leaders)
            if self.has_lost_leadership and not changes_own_leader(service, rendering):
                service.records.save(term=0)  # Its files never made it the leader.
            if not self._may_apply(verdict, rendering, leaders):
                if self.is_hook_postponed and self._is_leader_in_post_run:
                    service.configuration.write_files(prepared, rendering)
                    self._has_written_early = True
                service.published.update()
                return None
            # After a restart, the start writes the files.
            must_revert = self._has_written_early and verdict.action is FileAction.NOTHING
            if must_revert or verdict.action in (FileAction.REWRITE, FileAction.RECONFIGURE):
                service.configuration.write_files(prepared, rendering)
            self._has_written_early = False
        except (SteadError, OSError) as error:
            return self._on_render_error(error)
        is_fencing = self.has_lost_leadership and changes_own_leader(service, rendering)
        service.run.set_release(prepared, rendering)
        return self._apply_verdict(verdict, rendering, previous=applied, is_fencing=is_fencing)

    @property
    def _is_leader_in_post_run(self) -> bool:
        """Whether the post-run hook may be waiting for members that its files do not list yet."""
        service = self._service
        is_leader = service.host.leases.token(service.spec.service_group) is not None
        return is_leader and bool(service.records.current.run.post_run)

    def _on_render_error(self, error: Exception) -> ServiceEvent | None:
        """Keep the current files, unless they tell a former leader that it still leads."""
        service = self._service
        if self.has_lost_leadership:
            return self._fence(str(error))
        self.delay.cancel()
        self._release_turn_request()
        service.configuration.record_render_error(error)
        service.published.update()
        return None

    def _release_turn_request(self) -> None:
        if not self._wants_new_secrets and not self._service.files.wants_turn:
            self._service.turn.cancel_request()

    @property
    def _wants_new_secrets(self) -> bool:
        service = self._service
        return service.secrets.has_changed_secrets and not service.configuration.lacks_strict_bind

    def _may_apply(
        self,
        verdict: restart_or_reload.FileVerdict,
        rendering: Rendering,
        leaders: Mapping[str, str],
    ) -> bool:
        """Return whether the verdict may be carried out now, and request a turn if it needs one.

        `leaders` holds the changed leaders of the bound groups.
        """
        service = self._service
        change = self._describe_change(verdict.action, rendering, leaders)
        timing = choose_timing(change)
        self.is_hook_postponed = timing is Timing.WHEN_READY
        # A fleet's rollout of a bound group is deliberate and ends, so it needs no damping.
        bound_groups = (ServiceGroup.parse(bind.group) for bind in service.spec.binds)
        is_deliberate = any(map(service.host.rollout_driver.is_changed_by_fleet, bound_groups))
        is_member_restart = change.stops_a_process and not change.changes_config
        if not is_member_restart or change.changes_leader or change.changes_bound_leader:
            self.delay.cancel()
        elif self.delay.postpone(verdict.reason, leaders, is_damped=not is_deliberate):
            self._release_turn_request()
            return False
        if timing is Timing.IN_TURN:
            may_apply = service.turn.request(
                verdict.reason, is_failover=self._is_failover(rendering)
            )
        else:
            self._release_turn_request()
            may_apply = timing is Timing.NOW
        if may_apply and is_member_restart and not is_deliberate:
            self.delay.record_restart(verdict.reason)
        return may_apply

    def _is_failover(self, rendering: Rendering) -> bool:
        """Return whether the process's files may name a member that is gone, or lack a bind."""
        prepared, previous = self._service.run.prepared, self._service.run.rendering
        if prepared is None or previous is None:  # Another supervisor has rendered the files.
            return not self._is_new_config(rendering)
        return is_failover(
            previous.membership, rendering.membership, uses_peers=prepared.templates.uses_peers
        )

    def _describe_change(
        self, action: FileAction, rendering: Rendering, leaders: Mapping[str, str]
    ) -> Change:
        service = self._service
        record, document = service.records.current, service.configuration.state.document
        return Change(
            action=action,
            changes_leader=action in (FileAction.RESTART, FileAction.RECONFIGURE)
            and changes_own_leader(service, rendering),
            changes_bound_leader=any(leaders.values()),
            has_lost_servers=action is not FileAction.NOTHING and has_lost_servers(service),
            changes_config=self._is_new_config(rendering),
            is_applied_at_once=document is not None
            and not document.uses_rollout
            and document.version not in (record.run.revision, record.pin),
            is_rolling=service.host.rollout_driver.follows_rollouts(service.spec)
            and service.spec.strategy is not Strategy.AT_ONCE,
            is_starting_up=service.machine.is_starting_up,
            has_workers=service.has_workers,
            lacks_strict_bind=service.configuration.lacks_strict_bind,
            lacks_leader=service.spec.topology is Topology.LEADER
            and not rendering.context["svc"]["leader_term"],
        )

    def _apply_verdict(
        self,
        verdict: restart_or_reload.FileVerdict,
        rendering: Rendering,
        *,
        previous: Rendering | None,
        is_fencing: bool,
    ) -> ServiceEvent | None:
        """Record a new rendering as applied, or return the event that will apply it.

        `previous` is the rendering that the process is using, if that is known.
        """
        service = self._service
        if verdict.action is not FileAction.RESTART:
            service.run.mark_config_applied()
        match verdict.action:
            case FileAction.NOTHING:
                service.config_trial.inherit_status()
                service.records.save(
                    revision=service.configuration.state.effective_version,
                    revision_hash=service.configuration.state.effective_hash,
                )
                # The files are identical, so any other differences count as applied.
                service.records.save(
                    basis=rendering.inputs,
                    term=rendering.term,
                    bound_leaders=rendering.bound_leaders,
                )
            case FileAction.REWRITE:
                service.config_trial.inherit_status()
                service.records.save(
                    applied=rendering.digests,
                    basis=rendering.inputs,
                    revision=service.configuration.state.effective_version,
                    revision_hash=service.configuration.state.effective_hash,
                    term=rendering.term,
                    bound_leaders=rendering.bound_leaders,
                )
            case FileAction.RESTART:
                service.config_trial.record_rollback_target()
                return ServiceEvent(
                    event=Event.RESTART,
                    reason=verdict.reason,
                    hands_over=self._may_hand_over(rendering),
                    is_fencing=is_fencing,
                )
            case FileAction.RECONFIGURE:
                service.config_trial.record_rollback_target()
                same_version = (
                    service.records.current.run.revision
                    == service.configuration.state.effective_version
                )
                self._has_same_config = (
                    same_version
                    and previous is not None
                    and previous.context["cfg"] == rendering.context["cfg"]
                )
                self.is_hook_running = True
                self._is_rerender_postponed = False
                return ServiceEvent(event=Event.RECONFIGURE, reason=verdict.reason)
            case _:
                assert_never(verdict.action)
        service.published.update()
        return None

    def _render(self, prepared: PreparedRelease, cached: Rendering | None) -> Rendering:
        """Render the files, or reuse an up-to-date rendering. New secrets wait for a turn."""
        service = self._service
        if self._wants_new_secrets and service.turn.request("a secret has changed"):
            with service.secrets.try_latest():
                return service.configuration.render(prepared, waiting=False)
        return cached or service.configuration.render(prepared, waiting=False)

    def _choose_action(
        self, prepared: PreparedRelease, rendering: Rendering, leaders: Mapping[str, str]
    ) -> restart_or_reload.FileVerdict:
        """Return the action that a new rendering requires."""
        service = self._service
        if service.run.is_adopted:
            self._accept_upgrade_differences(prepared, rendering)
        record = service.records.current
        verdict = restart_or_reload.choose_file_action(
            record.run.applied, rendering.digests, record.run.basis, rendering.inputs
        )
        if (
            verdict.action is FileAction.RECONFIGURE
            and service.machine.is_starting_up
            and (self._is_new_config(rendering) or any(leaders.values()))
        ):
            # The old configuration or a former leader may keep the process from becoming ready.
            reason = "the configuration changed before the service was ready"
            return restart_or_reload.FileVerdict(FileAction.RESTART, reason)
        if groups := [group for group, leader in leaders.items() if leader]:
            reason = f"{groups[0]} has a new leader: {verdict.reason}"
            return restart_or_reload.FileVerdict(verdict.action, reason)
        return verdict

    def _is_new_config(self, rendering: Rendering) -> bool:
        service, previous = self._service, self._service.run.rendering
        if service.records.current.run.revision != service.configuration.state.effective_version:
            return True
        return previous is not None and previous.context["cfg"] != rendering.context["cfg"]

    def _accept_upgrade_differences(self, prepared: PreparedRelease, rendering: Rendering) -> None:
        """Avoid a restart for files that differ only because the Stead version changed.

        This applies to the first rendering for a process that another version started.
        """
        service, record = self._service, self._service.records.current
        if record.run.by == get_stead_version():  # `by` is the version that rendered the files.
            return
        changed = find_differing_files(record.run.applied, rendering.digests)
        # Templates from `config_from` can change at any time.
        if changed and not service.spec.config_from:
            inputs = digest_inputs(
                service.spec, service.host.sys, service.host.sync.render_census, rendering
            )
            if is_caused_by_upgrade(
                record.run,
                service.configuration.state.effective_version,
                prepared,
                rendering,
                inputs,
            ):
                service.configuration.write_files(prepared, rendering)
                service.update_file_digests(record.run.applied, rendering.digests)
                message = (
                    f"this version of Stead renders {', '.join(changed)} differently; "
                    "the process was not restarted"
                )
                service.host.journal.write("service", service.name, message)
        # `inputs` holds digests that the previous version left only for the comparison above.
        service.records.save(by=get_stead_version(), inputs={})

    def run_hook(self) -> None:
        """Start the reconfigure hook in a background task."""
        self._hook_task = self._service.error_boundary.spawn(self._reconfigure, "reconfigure hook")

    async def _reconfigure(self) -> None:
        """Run the hook, and record the files that it was given as applied."""
        service = self._service
        assert service.run.rendering is not None
        rendering = service.run.rendering
        config_state = service.configuration.state
        start_id = service.run.process.start_id
        outcome = await service.hooks.run("reconfigure")
        if self._hook_task is asyncio.current_task():
            self.is_hook_running = False
        # Ignore the result if the process has been stopped or replaced in the meantime.
        if service.run.process.start_id == start_id and service.machine.state in UP_STATES:
            if not outcome.ok and self.has_lost_leadership:
                service.post(self._fence(f"the reconfigure hook {outcome.reason}"))
                return
            service.records.save(
                applied=rendering.digests,
                basis=rendering.inputs,
                revision=config_state.effective_version,
                revision_hash=config_state.effective_hash,
                term=rendering.term,
                bound_leaders=rendering.bound_leaders,
            )
            self._applied_rendering = None if self._is_rerender_postponed else rendering
            old_failure = self.last_error
            self.last_error = "" if outcome.ok else f"the reconfigure hook {outcome.reason}"
            if self.last_error:
                service.secret_trial.on_failure(self.last_error)
            if self.last_error and self.last_error != old_failure:
                service.host.journal.write("hook", service.name, self.last_error, level="warning")
                service.config_trial.on_failure(self.last_error, starting=False, hook="reconfigure")
        service.monitor.check_health_now()
        service.retry_or_rerender()

    def before_start(self) -> None:
        self.clear_error()

    def clear_error(self) -> None:
        """Clear a hook failure that belongs to the previous process or release."""
        self.last_error = ""

    def before_stop(self) -> None:
        """Kill the reconfigure hook, since the next process starts with the latest files."""
        self.delay.cancel()
        if self._hook_task is not None:
            self._hook_task.cancel()
            self._hook_task = None
            self.is_hook_running = False


def changes_own_leader(service: Service, rendering: Rendering) -> bool:
    """Return whether the group has another leader than before, and the files depend on it.

    A template can use a leader in many ways, so the files are rendered with both leaders.
    """
    prepared, previous = service.run.prepared, service.run.rendering
    term = service.records.current.run.term
    if prepared is None or previous is None:
        return rendering.term != term
    if not has_new_leader(previous.context["svc"], rendering.context["svc"]):
        return rendering.term != term
    if previous.context["svc"]["leader"] and prepared.templates.may_read("svc", "leader"):
        return True  # The former leader may have left the census.
    census = service.host.sync.render_census
    former = restore_leader(census, str(service.spec.service_group), previous.context["svc"])
    return _renders_differently(service, prepared, former)


def find_changed_bound_leaders(
    service: Service, prepared: PreparedRelease, rendering: Rendering
) -> Mapping[str, str]:
    """Map each bound group whose change of leader affects the files to its new leader, or to ""."""
    before, after = service.records.current.run.bound_leaders, rendering.bound_leaders
    census = service.host.sync.render_census
    return {
        bind.group: after[bind.name]
        for bind in service.spec.binds
        if bind.name in before.keys() & after.keys()
        and before[bind.name] != after[bind.name]
        and _renders_differently(
            service, prepared, restore_bound_leader(census, bind.group, before[bind.name])
        )
    }


def _renders_differently(service: Service, prepared: PreparedRelease, other: Census) -> bool:
    configuration = service.configuration
    render = partial(configuration.render_dry_run, prepared, configuration.state.document)
    try:
        current = render(census=service.host.sync.render_census)
        return render(census=other).digests != current.digests
    except SteadError:
        return True
