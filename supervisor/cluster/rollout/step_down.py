"""Hand a group's leadership to another member before a rollout stops the leader's service."""

from __future__ import annotations

from typing import TYPE_CHECKING

from steadlib.errors import SteadError
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.model.template_rendering.core.restart_or_reload import (
    FileAction,
    choose_file_action,
)

if TYPE_CHECKING:
    from supervisor.service.instance import Service


class LeaderStepDown:
    """One attempt to hand over before a switch. A failed election only delays the switch."""

    def __init__(self) -> None:
        self._has_begun = False

    def reset(self) -> None:
        self._has_begun = False

    def advance(self, service: Service, destination: RolloutTarget) -> str:
        """Step down if the switch will stop a leader, and return why the switch must wait."""
        handover = service.handover
        if not self._has_begun and handover.is_leader and _restarts(service, destination):
            self._has_begun = handover.begin("a rollout restarts the service")
        return "handing over the leadership" if self._has_begun and handover.is_in_progress else ""


def _restarts(service: Service, destination: RolloutTarget) -> bool:
    """Return whether switching to a state is known to stop the service's process."""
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
    except SteadError:  # A new secret may be unread. A restart for it hands over by itself.
        return False
    verdict = choose_file_action(run.applied, rendering.digests, run.basis, rendering.inputs)
    return verdict.action is FileAction.RESTART
