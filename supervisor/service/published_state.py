"""Publish a service's state to the other hosts in the ring.

The state is a `GroupMember`, the service's entry in the member list of its service group. It also
carries the status of the channel, the set of releases from which the group receives updates.
"""

from __future__ import annotations

import asyncio
import dataclasses
from typing import TYPE_CHECKING
from zlib import crc32

from msgspec.structs import replace

from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from hart.runtime.local_files import is_data_dir_empty
from steadlib.errors import SteadError
from steadlib.limits import CRASH_LOOP_FAILURES
from supervisor.base import clock
from supervisor.model.groups.census import GroupMember, TurnStep, stamp_state_change
from supervisor.model.groups.web_table import TrafficSplit
from supervisor.model.lifecycle.events import UP_STATES, ServiceHealth, ServiceState
from supervisor.model.spec.spec import Topology
from supervisor.model.template_rendering.core.context import collect_exports
from supervisor.model.template_rendering.disclosure import public_exports
from supervisor.model.template_rendering.rendering import build_own_member, read_exports

if TYPE_CHECKING:
    from supervisor.service.instance import Service
    from supervisor.service.run.run import ServiceRun


class PublishedState:
    """The state of a service as other hosts see it.

    `head` is the latest release in the channel if this host polls for the group. `held` is the
    reason why that release is not being rolled out.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        self.last_member: GroupMember | None = None  # The entry that was last published.
        self.inactive_member: GroupMember | None = None  # What is published in its absence.
        self._package: InstalledPackage | None = None
        # The timer runs while the service is restarting, and limits how long its clients wait.
        self._restart_timer: asyncio.TimerHandle | None = None
        self.channel_head = ""
        self.hold_reason = ""
        self.lacks_delegation = False  # Whether the ring lock is the cause of `hold_reason`.
        self.depot_unreachable = False
        self._missing_releases: tuple[Ident, ...] = ()
        self.rollout_id = ""
        self._split: TrafficSplit | None = None
        self._is_withdrawn = False
        self._accepted_term = 0
        self._lacks_data = False
        self.was_serving = False  # The service's record has this fact only after a trial period.

    def attribute_to(self, new_rollout_id: str) -> None:
        """Attribute later state changes to the given rollout ID, or to none if it is empty."""
        self.rollout_id = new_rollout_id

    def set_channel_status(
        self,
        *,
        head: str | None = None,
        held: str | None = None,
        lacks_delegation: bool = False,
        unreachable: bool | None = None,
    ) -> None:
        """Update the status of the group's channel. An argument of None keeps the old value."""
        previous = self.channel_head, self.hold_reason, self.depot_unreachable
        self.channel_head = self.channel_head if head is None else head
        if held is not None:
            self.hold_reason, self.lacks_delegation = held, lacks_delegation
        self.depot_unreachable = self.depot_unreachable if unreachable is None else unreachable
        if previous != (self.channel_head, self.hold_reason, self.depot_unreachable):
            self._service.retry_or_rerender()

    def set_missing_releases(self, releases: tuple[Ident, ...]) -> None:
        """Publish the releases in the group's history that are not installed on this host."""
        if releases != self._missing_releases:
            self._missing_releases = releases
            self.update()

    def set_split(self, split: TrafficSplit | None) -> None:
        """Tell the local reverse proxy how to divide the requests, or None to stop dividing."""
        if split != self._split:
            self._split = split
            self.update()

    def set_withdrawn(self, *, is_withdrawn: bool) -> None:
        """Leave or rejoin the binds of other services, while the process keeps serving."""
        self._is_withdrawn = is_withdrawn
        self.update()

    def update(self) -> None:
        """Publish the member entry if it has changed."""
        with self._service.error_boundary.guard("publishing the service state"):
            self._publish()

    def _publish(self) -> None:
        service, machine, run = self._service, self._service.machine, self._service.run
        if machine.serving:
            run.record_startup_time(machine.up_since)
            self.was_serving = True
        self._track_restart()
        self._track_term()
        self._track_data()
        service.secret_trial.record_progress()
        member = self.member
        inactive_member = self._build_inactive_member() if member is None else None
        if inactive_member != self.inactive_member:
            self.inactive_member = inactive_member
            service.host.sync.service_changed(immediately=False)
        if member is not None:
            now = clock.wall()
            state_since = now - (clock.now() - machine.state_since)  # Convert to a Unix time.
            member = stamp_state_change(member, self.last_member, state_since, now)
        if member == self.last_member:
            return
        was_serving = self.last_member is not None and self.last_member.serving
        self.last_member = member
        is_serving = member is not None and member.serving
        has_stopped_serving = was_serving and not is_serving
        # After a crash, the restart takes priority over saving and publishing.
        has_crashed = has_stopped_serving and run.process.pid is None
        if run.prepared is not None:
            save = service.records.save_later if has_crashed else service.records.save
            save(serving=is_serving)
        service.host.sync.service_changed(immediately=has_stopped_serving and not has_crashed)

    def _track_restart(self) -> None:
        """Note when a serving member begins to restart, and when it has recovered or failed to."""
        service, machine = self._service, self._service.machine
        obstacle = service.preparation.data_obstacle
        is_expected_back = (
            not service.serving
            and machine.is_expected_to_serve
            and not service.out_of_rotation_reason
            and not (obstacle is not None and obstacle.has_moved)
        )
        if not is_expected_back and self._restart_timer is not None:
            self._restart_timer.cancel()
            self._restart_timer = None
        elif is_expected_back and self.last_member is not None and self.last_member.serving:
            self._restart_timer = asyncio.get_running_loop().call_later(
                service.spec.policy.deadline_s, self._end_overdue_restart
            )

    def _track_term(self) -> None:
        """Note when the process has started, or has been reconfigured, as the leader."""
        service, rendering = self._service, self._service.run.rendering
        has_succeeded = service.is_up_to_date and not service.reconfiguration.last_error
        if rendering is not None and rendering.term and service.serving and has_succeeded:
            self._accepted_term = rendering.term

    def _track_data(self) -> None:
        """Note that the data directory is empty. What fills it counts once the process starts."""
        service = self._service
        is_shared = service.host.data_guard.is_shared(service.name)
        has_own_copy = service.spec.topology is Topology.LEADER and not is_shared
        if service.run.process.pid is not None or not has_own_copy:
            self._lacks_data = False
        elif is_data_dir_empty(service.host.root.service(service.name) / "data"):
            self._lacks_data = True

    def _end_overdue_restart(self) -> None:
        self._restart_timer = None
        self.update()

    def _build_inactive_member(self) -> GroupMember | None:
        """Describe a loaded service that is stopped or has yet to render its files."""
        service, host, spec = self._service, self._service.host, self._service.spec
        if service.is_unloading or spec.is_job:
            return None
        try:
            if (package := self._find_package()) is None:
                return None
            if service.run.cfg is not None:
                exports = collect_exports(package.metadata, service.run.cfg)
            else:
                exports = read_exports(host, spec, package, service.configuration.next_document)
        except SteadError, OSError:
            return self.inactive_member  # The start reports the error.
        return GroupMember(
            group=spec.service_group,
            pkg=package.ident,
            sys=host.sys,
            exports=exports,
            state=str(service.machine.state),
            is_inactive=True,
            has_tunnel_address=spec.private_network,
            awaits_data=service.preparation.awaits_data,
            lacks_data=self._lacks_data,
            served_earlier=self.was_serving or service.has_served,
        )

    def _has_tunnel_address(self, run: ServiceRun) -> bool | None:
        """Follow the process, which may listen only on its present address until it restarts."""
        host = self._service.host
        if run.rendering is None:
            return self._service.spec.private_network
        network, member_id = host.tunnel.read_network(), host.sys.member_id
        if member_id not in network.linked_hosts:
            return None
        return bool(run.rendering.context["sys"]["ip"] == network.addresses[member_id])

    def _find_package(self) -> InstalledPackage | None:
        """Return the release of the next start, without reading it again for every update."""
        choice = self._service.records.current.choice
        if self._package is None or choice is None or choice.release != self._package.ident:
            self._package = self._service.preparation.find_package()
        return self._package

    @property
    def member(self) -> GroupMember | None:
        """The group member entry that describes this service to other hosts."""
        service, machine = self._service, self._service.machine
        old_run = service.overlap.serving_old_run
        run = old_run or service.run
        # A service that has stopped for a reboot stays listed, so that it keeps its turn.
        keeps_turn = service.turn.is_reserved or service.turn.report.step is TurnStep.FAILED
        is_rebooting = keeps_turn and bool(service.host.shutdown_reason)
        if (
            run.prepared is None
            or run.cfg is None
            or (machine.state is ServiceState.DOWN and old_run is None and not is_rebooting)
        ):
            return None
        # The process keeps serving on its old port until the new instance takes over.
        keeps_serving = run.prepared.plan.overlap and run.process.pid is not None
        cfg = run.applied_cfg if keeps_serving and run.applied_cfg else run.cfg
        member = build_own_member(service.host, service.spec, run.prepared, cfg)
        if member.web is not None:
            revision = service.host.site_restrictions.find_restricting_revision(service.name)
            web = replace(member.web, split=self._split, restricted_in=revision)
            member = dataclasses.replace(member, web=web)
        state = machine.state if old_run is None else ServiceState.READY
        is_crash_looping = (
            machine.consecutive_failures >= CRASH_LOOP_FAILURES
            and machine.state is not ServiceState.READY
        )
        is_serving = service.serving and not self._is_withdrawn
        return dataclasses.replace(
            member,
            serving=is_serving,
            is_restarting=self._restart_timer is not None,
            state=str(state),
            # A checksum of the start ID, by which other hosts notice a restart.
            instance_id=crc32(run.process.start_id.encode()) if state is ServiceState.READY else 0,
            rollout_id=self.rollout_id,
            health=str(service.health if old_run is None else ServiceHealth.HEALTHY),
            config_report=service.configuration.report,
            startup_duration_s=round(run.startup_s, 1),
            drain_s=run.prepared.plan.drain_s or 0.0,
            membership_epoch=service.host.ring.membership_epoch,
            update_blocked_reason=self.hold_reason,
            channel_head=self.channel_head,
            binds=tuple(sorted({bind.group for bind in service.spec.binds})),
            receives_routes=run.prepared.receives_routes,
            exposure=service.host.firewall.get_exposure(service.name),
            has_tunnel_address=self._has_tunnel_address(run),
            missing_releases=self._missing_releases,
            failing=is_crash_looping,
            depot_unreachable=self.depot_unreachable,
            public_exports=public_exports(run.prepared, member.exports),
            failure=service.failure_reporter.get_current(),
            file_reports_by_name=service.files.reports if machine.state in UP_STATES else None,
            secret_reports=service.secret_trial.reports,
            turn=service.turn.report,
            awaits_data=service.preparation.awaits_data,
            lacks_data=self._lacks_data,
            served_earlier=(self.was_serving or service.has_served) and not is_serving,
            awaits_balancer=service.serving and bool(service.registration.wait_reason),
            accepted_term=self._accepted_term if service.spec.topology is Topology.LEADER else None,
        )
