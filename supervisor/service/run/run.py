"""A single run of a service, which ties a process to its release, files and configuration.

These values are set before the process starts, and are restored when a new supervisor adopts the
running process. The desired and the current state of the service are in instance.py.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from msgspec.structs import replace

from supervisor.base import clock
from supervisor.holder.protocol import HeldProcess
from supervisor.model.groups.census import GroupMember
from supervisor.model.template_rendering.release import PreparedRelease, Rendering
from supervisor.service.run.process import ServiceProcess

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort


class ServiceRun:
    """One process of a service, with the release and the files that it was given."""

    def __init__(self, host: HostPort, name: str, *, second: bool = False) -> None:
        """Create a run. `second` is true if another instance uses the default log and files."""
        self._host = host
        self.is_second_instance = second
        self.process = ServiceProcess(host, name)
        # A running process that cannot be adopted yet because its package is unreadable.
        self.unadopted_process: HeldProcess | None = None
        self.is_adopted = False  # Whether a previous supervisor started the process.
        self.prepared: PreparedRelease | None = None
        self.rendering: Rendering | None = None
        # The configuration of the last rendering or, after adoption, of the running process.
        self.cfg: Mapping[str, object] | None = None
        # The configuration that the process uses, which differs while `cfg` awaits a new instance.
        self.applied_cfg: Mapping[str, object] | None = None
        # The last known serving members of each bind.
        self.bound_members: dict[str, tuple[GroupMember, ...]] = {}
        # The last readiness probe result, or the status that the service reported.
        self.not_ready_reason = ""
        # The last probe reached the instance that this one replaces.
        self.old_instance_responded = False
        # The time from the process's start until it served. This is 0 if it has not served yet or
        # was started by a previous supervisor.
        self.startup_s = 0.0

    @property
    def known_secret_texts(self) -> Collection[str]:
        """The secrets that this host has read, in the forms in which output may quote them."""
        return self._host.secrets.texts_to_redact

    def set_release(self, prepared: PreparedRelease, rendering: Rendering) -> None:
        """Set the release and the files that apply now or at the next start."""
        self.prepared = self._with_instance_flag(prepared)
        self.rendering = rendering
        self.cfg = rendering.cfg

    def mark_config_applied(self) -> None:
        """Record that the process is using the configuration of the last rendering."""
        self.applied_cfg = self.cfg

    def set_bound_members(self, members: dict[str, tuple[GroupMember, ...]]) -> None:
        """Record the members of other groups that the rendered files refer to."""
        self.bound_members = members

    def _with_instance_flag(self, prepared: PreparedRelease) -> PreparedRelease:
        if prepared.is_second_instance is self.is_second_instance:
            return prepared
        return replace(prepared, is_second_instance=self.is_second_instance)

    def create_successor(self) -> ServiceRun:
        """Create the run for the new instance, initialized from this run."""
        run = ServiceRun(self._host, self.process.name, second=not self.is_second_instance)
        run.prepared = self.prepared
        run.rendering = self.rendering
        run.cfg = self.cfg
        run.bound_members = self.bound_members
        return run

    def reset_for_start(self) -> tuple[PreparedRelease, Rendering]:
        """Reset the run for a new process and return the release and files to start it with."""
        assert self.prepared is not None
        assert self.rendering is not None
        self.process.expect_start()
        self.mark_config_applied()
        self.old_instance_responded = False
        self.is_adopted = False
        self.startup_s = 0.0
        self.not_ready_reason = self.prepared.probes.awaited_notification
        return self.prepared, self.rendering

    def record_startup_time(self, up_since: float | None) -> None:
        """Record the startup duration the first time the process is seen serving."""
        if not self.startup_s and up_since is not None and not self.is_adopted:
            self.startup_s = clock.now() - up_since

    def note_probe(self, *, old_instance_responded: bool) -> None:
        self.old_instance_responded = old_instance_responded

    def set_not_ready_reason(self, reason: str) -> None:
        """Record why the starting process is not ready yet."""
        self.not_ready_reason = reason
        self._host.changed.notify_all()

    # --- Adoption

    def mark_adopted(self, prepared: PreparedRelease, *, second: bool = False) -> None:
        """Record that a previous supervisor started the process with the given release."""
        self.is_second_instance = second
        self.prepared = self._with_instance_flag(prepared)
        self.is_adopted = True
        self.not_ready_reason = prepared.probes.awaited_notification

    def set_adopted_config(self, cfg: Mapping[str, object]) -> None:
        """Record the configuration of an adopted process."""
        self.cfg = self.applied_cfg = cfg

    def track_unadopted(self, held_process: HeldProcess) -> None:
        """Track a running process that has not been adopted yet."""
        self.process.adopt(held_process)
        self.unadopted_process = held_process

    def pop_unadopted(self) -> HeldProcess | None:
        """Clear and return the process awaiting adoption, once it is adopted or has exited."""
        held_process, self.unadopted_process = self.unadopted_process, None
        return held_process
