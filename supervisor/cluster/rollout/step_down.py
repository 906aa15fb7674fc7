"""Hand a group's leadership to another member before a rollout stops the leader's service."""

from __future__ import annotations

from typing import TYPE_CHECKING

from steadlib.errors import SteadError
from supervisor.base import clock
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.model.spec.spec import Topology
from supervisor.model.template_rendering.core.restart_or_reload import (
    FileAction,
    choose_file_action,
)

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import LeasesPort
    from supervisor.service.instance import Service


class LeaderStepDown:
    """One attempt to hand over before a switch. A failed election only delays the switch."""

    def __init__(self, leases: LeasesPort) -> None:
        self._leases = leases
        self._deadline: float | None = None

    def reset(self) -> None:
        self._deadline = None

    def is_leader(self, service: Service) -> bool:
        spec = service.spec
        return spec.topology is Topology.LEADER and bool(self._leases.token(spec.service_group))

    def advance(self, service: Service, destination: RolloutTarget) -> str:
        """Step down if the switch will stop a leader, and return why the switch must wait."""
        group = service.spec.service_group
        if self._deadline is None and self.is_leader(service) and _restarts(service, destination):
            self._deadline = self._leases.step_down(group, "a rollout restarts the service")
        if self._deadline is None or clock.now() >= self._deadline or not service.serving:
            return ""
        has_applied_role = self._leases.leader(group) is not None and service.is_up_to_date
        return "" if has_applied_role else "handing over the leadership"


def _restarts(service: Service, destination: RolloutTarget) -> bool:
    """Return whether switching to a state stops the service's process."""
    prepared, run = service.run.prepared, service.records.current.run
    if prepared is None or destination.release not in (None, service.release):
        return True
    try:
        document, *_ = service.host.group_configs.candidates(
            service.spec.service_group,
            pinned_version=destination.config,
            pinned_hash=destination.config_hash,
        )
        rendering = service.configuration.render_dry_run(prepared, document)
    except SteadError:
        return True
    verdict = choose_file_action(run.applied, rendering.digests, run.basis, rendering.inputs)
    return verdict.action is FileAction.RESTART
