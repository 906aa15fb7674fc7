"""Keep a project's services from starting with an emptied data directory, as a fleet's are.

`stead up` and `stead restore` place a project's data themselves, so of the rules in
supervisor/fleet/core/data_start_rules.py only that for emptied data applies, on each host alone.
"""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from math import inf

from msgspec.structs import replace

from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.features.projects.data_marks import DataMark, find_mark, suggest_remedies
from supervisor.fleet.core.data_start_rules import Situation, Verdict
from supervisor.fleet.data.obstacle_texts import describe_obstacle
from supervisor.fleet.data.service_data import FILES_POLL_S
from supervisor.fleet.data.temporary_files import TemporaryFiles
from supervisor.fleet.data.undeclared_guard import UndeclaredData
from supervisor.model.lifecycle.events import UP_STATES
from supervisor.service.data.guard import DataObstacle
from supervisor.service.instance import Service


class ProjectData(UndeclaredData):
    """The guard of the services that no fleet file declares. It ignores those of no project."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._temporary_files = defaultdict[str, TemporaryFiles](TemporaryFiles)

    def _find_mark(self, service: Service) -> DataMark | None:
        is_main_process = service.name == service.spec.name
        return find_mark(self._host.root.path, service.name) if is_main_process else None

    def admit(self, service: Service) -> DataObstacle | None:
        mark = self._find_mark(service)
        if mark is None or not mark.is_emptied:
            return None
        if mark.is_disposable:
            mark.remove()
            return None
        hostname = self._host.sys.hostname
        obstacle = describe_obstacle(Verdict.EMPTIED, Situation(), "", service.name, hostname)
        assert obstacle is not None
        format_command = partial(mark.read_record().format_command, mark.project)
        return replace(obstacle, next_step=suggest_remedies(format_command, hostname, service.name))

    def before_stop(self, service: Service) -> None:
        if self._find_mark(service) is not None:
            self._temporary_files[service.name].note_stop(service)

    def after_exit(self, service: Service) -> None:
        mark = self._find_mark(service)
        if mark is not None and self._temporary_files[service.name].has_cleaned_up(service):
            mark.remove()

    def step(self, service: Service) -> float:
        """Mark a service that has files, and return the monotonic time of its next step."""
        mark = self._find_mark(service)
        if service.preparation.data_obstacle is not None:
            if self.admit(service) is None:
                service.preparation.retry()
        elif mark is None or mark.is_set or service.machine.state not in UP_STATES:
            return inf
        elif self._temporary_files[service.name].has_lasting_file(service):
            mark.set()
        return clock.now() + FILES_POLL_S

    def forget(self, service: Service) -> None:
        """Remove the mark of a service that a fleet file has taken over."""
        if (mark := self._find_mark(service)) is not None:
            mark.remove()

    def accept(self, name: str) -> str:
        """Let an emptied service start, loaded or not. Describe that, or return "" for others."""
        mark = find_mark(self._host.root.path, name)
        if mark is None or not mark.is_emptied:
            return ""
        mark.remove()
        self._host.sync.notify_services_soon()
        return f"accepted as empty on {self._host.sys.hostname}"
