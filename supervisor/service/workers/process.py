"""An additional process of a service, such as a worker, a scheduler or a job.

Like a service, the process has its own state machine, log, cgroup and record of its state. It
shares the release, configuration, files, user and data directory of its service. If it fails soon
after a change to the service, that change is rolled back.

lifecycle/processes.py decides when the process runs.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from hart.installed.tree import InstalledPackage
from steadlib.errors import ServiceError
from supervisor.model.aws_role import ROLE_VARIABLE
from supervisor.model.lifecycle.events import BACKOFF_STATES, UP_STATES, Event, ServiceState
from supervisor.model.lifecycle.order import NotYetError
from supervisor.model.lifecycle.processes import (
    ProcessSettings,
    ProcessStep,
    may_start,
    select_process_files,
)
from supervisor.model.spec.spec import DesiredState, ServiceSpec, Strategy
from supervisor.model.template_rendering.other_version import get_stead_version
from supervisor.model.template_rendering.release import (
    PreparedRelease,
    Rendering,
    prepare_extra_process,
)
from supervisor.service.instance import Service
from supervisor.service.jobs.running import JobHold
from supervisor.service.preparation import Preparation
from supervisor.service.published_state import PublishedState

RECORDS_DIR = "processes"  # The directory for process records, next to the service records.


def derive_process_spec(
    service_spec: ServiceSpec, settings: ProcessSettings, *, should_run: bool
) -> ServiceSpec:
    """Derive the spec of a process from that of its service. It is not stored in a file."""
    return replace(
        service_spec,
        desired=DesiredState.UP if should_run else DesiredState.DOWN,
        schedule=settings.schedule,
        run_once="",
        run_timeout_s=settings.run_timeout_s,
        strategy=Strategy.NONE,
        load_balancers=(),
        after=(),
        requires_ready=(),
        drain_s=None,
        restart_after=None,
        aws_role="",  # The service provides the credentials for all of its processes.
    )


class ExtraProcess(Service):
    """One instance of an additional process.

    `process` is its name, which includes a number for every instance but the first.
    """

    def __init__(self, service: Service, process: str) -> None:
        self.service, self.process = service, process
        self.records_dir = service.host.settings.records_dir / RECORDS_DIR
        super().__init__(
            service.host, service.spec, name=f"{service.name}.{process}", records=self.records_dir
        )
        self.preparation = ProcessPreparation(self)
        self.published = ParentPublishedState(self)
        self.parts = (
            self.monitor,
            self.hooks,
            self.preparation,
            self.port_conflict,
            self.unhealthy_restarter,
            self.start_log,
        )
        self._requested_step = ProcessStep.STOP  # The last requested step, ignoring KEEP.

    @property
    def job_holds(self) -> frozenset[JobHold]:
        return self.service.job_holds

    @property
    def can_begin_run(self) -> bool:
        return may_start(self.service.machine.state)

    def apply_step(self, step: ProcessStep, reason: str) -> None:
        """Start, stop or restart the process as `step` requires."""
        if step is ProcessStep.STOP and self._requested_step is not step:
            self._requested_step = step
            self.send(Event.WANTED_DOWN, reason)
        elif step in (ProcessStep.RUN, ProcessStep.REPLACE):
            if self._requested_step is ProcessStep.STOP:
                self._requested_step = ProcessStep.RUN
                self.request_start(reason)
            elif (
                step is ProcessStep.REPLACE
                and self.is_idle
                and self.machine.state in UP_STATES | BACKOFF_STATES
            ):
                self.send(
                    Event.RESTART, f"the release or rendered files of {self.service.name} changed"
                )
        self.preparation.retry()

    def is_current(self) -> bool:
        """Return whether the process was last started with the current release and files."""
        service_run, record = self.service.run, self.records.current.run
        if service_run.prepared is None or record.release is None:
            return True
        if record.release != service_run.prepared.package.ident:
            return False
        own_env = (self.run.prepared or service_run.prepared).env
        if own_env.get(ROLE_VARIABLE) != service_run.prepared.env.get(ROLE_VARIABLE):
            return False
        if service_run.rendering is None:
            return True
        current_digests = select_process_files(self.process, service_run.rendering.digests)
        return dict(record.applied) == current_digests

    def update_file_digests(self, before: Mapping[str, str], after: Mapping[str, str]) -> None:
        if dict(self.records.current.run.applied) == select_process_files(self.process, before):
            self.records.save(applied=select_process_files(self.process, after))

    @property
    def is_defined_in_release(self) -> bool:
        """Whether the current release defines this process with the same type (job or not)."""
        prepared = self.service.run.prepared
        if prepared is None:
            return False
        settings = prepared.processes.get(self._definition_name)
        if settings is None:
            return False
        is_defined_as_job = settings.schedule is not None
        return is_defined_as_job == (self.job is not None)

    @property
    def _definition_name(self) -> str:
        """The name without the instance number, such as `worker` for `worker.2`."""
        return self.process.partition(".")[0]

    def record_start(self) -> tuple[PreparedRelease, Rendering]:
        prepared, rendering = self.run.reset_for_start()
        self.notify_parts(lambda part: part.before_start(), "start preparation")
        self.records.save(
            release=prepared.package.ident,
            applied=select_process_files(self.process, rendering.digests),
            by=get_stead_version(),
            revision=self.service.configuration.state.effective_version,
            restarts=self.machine.restarts_after_failures,
            all_restarts=self.machine.restarts,
        )
        return prepared, rendering

    def queue_rerender(self) -> None:
        """Delegate to the service, which renders the files and replaces outdated processes."""
        self.service.queue_rerender()

    def on_failure(self, reason: str, *, starting: bool) -> None:
        # Ignore a process from another release, which is about to be replaced.
        if self.records.current.run.release == self.service.release:
            self.service.on_failure(f"process {self.process}: {reason}", starting=starting)

    def mark_good(self) -> None:
        if self.service.machine.passed_trial:
            self.service.mark_good()

    def prepare_package(self, package: InstalledPackage) -> PreparedRelease:
        """Prepare the release of a process that a previous supervisor started."""
        prepared = self.service.prepare_package(package)
        settings = prepared.processes.get(self._definition_name)
        if settings is None:
            raise ServiceError(f"process {self.name}", f"is not defined in {package.ident}")
        if self._requested_step is ProcessStep.STOP:
            # The process is already running, so treat it as requested.
            self._requested_step = ProcessStep.RUN
            self.apply_spec(
                derive_process_spec(
                    self.service.spec, settings, should_run=self.service.spec.should_run
                )
            )
        return prepare_extra_process(self.spec, prepared, self.process)


class ProcessPreparation(Preparation):
    """A preparation that reuses the release and files of the parent service."""

    def __init__(self, process: ExtraProcess) -> None:
        super().__init__(process)
        self._process = process

    async def _prepare(self) -> PreparedRelease:
        process, service = self._process, self._process.service
        self.require_leader()
        prepared, rendering = service.run.prepared, service.run.rendering
        if prepared is None or rendering is None or not may_start(service.machine.state):
            raise NotYetError(
                f"process {process.name}",
                f"is waiting for its service, which is {service.machine.state}",
            )
        if not process.is_defined_in_release:
            raise NotYetError(
                f"process {process.name}", f"is not defined in {prepared.package.ident}"
            )
        release = prepare_extra_process(process.spec, prepared, process.process)
        process.run.set_release(release, rendering)
        return release


class ParentPublishedState(PublishedState):
    """A published state that delegates to the parent service.

    Other hosts see a single service whose health covers all its processes.
    """

    def __init__(self, process: ExtraProcess) -> None:
        super().__init__(process)
        self._process = process

    def update(self) -> None:
        process, service = self._process, self._process.service
        service.published.update()
        if (
            process.machine.state is ServiceState.DOWN
            and not process.is_unloading
            and not process.is_defined_in_release
        ):
            service.queue_rerender()  # The job can now be removed.
