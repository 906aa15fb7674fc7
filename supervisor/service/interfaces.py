"""Interfaces between a service and its components, which are called parts.

`Service` (see instance.py) holds the list of parts. To add a part, subclass `ServicePart` in a new
module and add it to that list. A part sees its service as a `ServicePort`, or as one of the
`ServiceFor...` protocols, which add the members that one feature needs.

The other protocols describe single parts, so that parts can call each other without circular
imports. Each is named after the class that implements it and documents its methods: `TurnPort`
describes `Turn`. In these names, "port" means an interface.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Protocol

from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from steadlib.linux.account import Account
from supervisor.base.journal.writer import Level
from supervisor.model.groups.census import (
    Census,
    ConfigReport,
    FileReport,
    GroupMember,
    SecretReport,
    ServiceFailure,
    TurnReport,
)
from supervisor.model.groups.config import ConfigDocument, ConfigId
from supervisor.model.lifecycle.events import Event, ServiceEvent, ServiceHealth
from supervisor.model.lifecycle.job_runs import Run
from supervisor.model.lifecycle.last_good import LocalRollback
from supervisor.model.lifecycle.order import DependencyState
from supervisor.model.lifecycle.state import StateMachine
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.storage.record_store import RecordStore
from supervisor.model.template_rendering.config_state import ConfigState
from supervisor.model.template_rendering.release import PreparedRelease, Rendering
from supervisor.model.template_rendering.secret_values import SecretValues
from supervisor.service.error_isolation import ErrorBoundary
from supervisor.service.host_interfaces import HostPort
from supervisor.service.run.hook_runner import HookOutcome
from supervisor.service.run.run import ServiceRun
from supervisor.service.task import ServiceTask


class ServicePart:
    """The base class for the components of a service.

    Each lifecycle callback does nothing by default. Subclasses override the ones they need.
    """

    def before_start(self) -> None:
        """Prepare for the service's process to be started."""

    def after_event(self) -> None:
        """React to a possible state change after the service has handled an event."""

    def on_trial_passed(self) -> None:
        """React to the service having served for its entire trial period."""

    def before_stop(self) -> None:
        """Clean up when the service is about to stop or its process has exited."""


class ServiceHooksPort(Protocol):
    """The runner of a service's hooks."""

    @property
    def names(self) -> frozenset[str]: ...
    def timeout_s(self, name: str) -> float | None: ...
    def environment(self) -> dict[str, str]: ...
    async def run(self, name: str) -> HookOutcome: ...
    async def run_command(
        self, argv: list[str], name: str, timeout_s: float | None
    ) -> HookOutcome: ...


class InitHookPort(Protocol):
    """The runner of the init hook."""

    async def run(self) -> HookOutcome | None: ...


class ReleaseHookPort(Protocol):
    """The runner of the release hook."""

    async def finish_adopted(self) -> HookOutcome | None: ...
    async def run_if_due(self) -> HookOutcome | None: ...


class GroupFileWriterPort(Protocol):
    """The writer of the files that were uploaded to the service group."""

    @property
    def reports(self) -> Mapping[str, FileReport] | None: ...
    @property
    def wants_turn(self) -> bool: ...
    @property
    def is_settled(self) -> bool: ...
    def write(self, prepared: PreparedRelease, *, force: bool) -> bool: ...
    def refresh(self, prepared: PreparedRelease) -> None: ...


class ServiceMonitorPort(Protocol):
    """The periodic probes and load balancer tasks."""

    def check_health_now(self) -> None: ...
    def start_registration(
        self, balancer: str, work: Callable[[], Coroutine[None, None, None]]
    ) -> None: ...
    def cancel_registration(self, balancer: str) -> None: ...
    def list_probe_addresses(self) -> list[tuple[str, int]]: ...


class RegistrationPort(Protocol):
    """The service's registration with its load balancers."""

    @property
    def wait_reason(self) -> str: ...
    @property
    def is_unhealthy_everywhere(self) -> bool: ...
    async def deregister(self) -> None: ...


class TurnPort(Protocol):
    """The service's turn to restart."""

    @property
    def report(self) -> TurnReport: ...
    @property
    def is_reserved(self) -> bool: ...
    @property
    def is_group_mostly_down(self) -> bool: ...
    @property
    def wait_reason(self) -> str: ...
    def request(self, cause: str, *, is_failover: bool = False) -> bool: ...
    def cancel_request(self) -> None: ...


class PortConflictPort(Protocol):
    """A conflict with another process over the service's port."""

    reason: str

    @property
    def suggested_command(self) -> str: ...
    def record_port(self, port: int) -> None: ...


class StartLogPort(Protocol):
    """The output of the latest start attempt."""

    @property
    def displayed_lines(self) -> list[str]: ...
    @property
    def failed_hook(self) -> str: ...
    def begin(self, name: str) -> None: ...
    def last_lines(self) -> list[str]: ...


class ConfigTrialPort(Protocol):
    """The automatic rollback of a failing configuration."""

    suggested_command: str

    def record_rollback_target(self) -> None: ...
    def inherit_status(self) -> None: ...
    def on_failure(self, reason: str, *, starting: bool, hook: str = "") -> None: ...


class SecretTrialPort(Protocol):
    """The automatic rollback of a failing secret."""

    @property
    def reports(self) -> Mapping[str, SecretReport]: ...
    def record_progress(self) -> None: ...
    def on_failure(self, reason: str) -> None: ...
    def on_rejection(self, reason: str) -> None: ...
    def on_blocked_start(self, error: Exception) -> None: ...


class DataNoticesPort(Protocol):
    """The warnings about a service's data."""

    async def before_start(self, package: InstalledPackage) -> None: ...


class RoleCredentialsPort(Protocol):
    """The credentials of the service's AWS role."""

    async def before_start(self, account: Account) -> None: ...


class StateTrialPort(Protocol):
    """The automatic rollback of a failing release or spec."""

    last_rollback: LocalRollback | None

    def select_release(self, release: Ident) -> None: ...
    def record_started(self, release: Ident) -> None: ...
    def on_trial_passed(self) -> None: ...
    def on_failure(self, reason: str, *, started: bool = True) -> bool: ...


class SecretsInUsePort(Protocol):
    """The secrets in the service's rendered files."""

    stamps: Mapping[str, float]

    @property
    def has_changed_secrets(self) -> bool: ...
    def try_latest(self) -> AbstractContextManager[None]: ...
    def get_values(self, *, starting: bool) -> SecretValues: ...
    def record_used(self, config: Mapping[str, object], available: SecretValues) -> None: ...
    def fetch_if_missing(self) -> AbstractContextManager[None]: ...
    def prefetch(self, config: Mapping[str, object]) -> None: ...
    @property
    def has_unread_secrets(self) -> bool: ...
    def redact(self, text: str) -> str: ...


class ServiceConfigurationPort(Protocol):
    """The rendering of the service's configuration files."""

    @property
    def state(self) -> ConfigState: ...
    @property
    def report(self) -> ConfigReport: ...
    @property
    def is_applied(self) -> bool: ...
    @property
    def lacks_strict_bind(self) -> bool: ...
    @property
    def next_document(self) -> ConfigDocument | None: ...
    def render(self, prepared: PreparedRelease, *, waiting: bool) -> Rendering: ...
    def render_dry_run(
        self,
        prepared: PreparedRelease,
        document: ConfigDocument | None,
        *,
        census: Census | None = None,
    ) -> Rendering: ...
    def write_files(self, prepared: PreparedRelease, rendering: Rendering) -> None: ...
    def fall_back(self, failed: ConfigId, good: ConfigDocument, reason: str) -> None: ...
    def record_render_error(self, error: Exception) -> None: ...


class OverlapPort(Protocol):
    """The instance that keeps serving during a zero-downtime update."""

    rollback_reason: str
    failed_hook: str  # The hook in which the last new instance failed, if any.

    @property
    def serving_old_run(self) -> ServiceRun | None: ...
    @property
    def has_old_instance(self) -> bool: ...
    def has_old_instance_of_other_user(self, prepared: PreparedRelease) -> bool: ...
    async def try_resume_old(self, prepared: PreparedRelease, rendering: Rendering) -> bool: ...
    async def stop_old_instance(self) -> None: ...
    def record_new_failure(self, reason: str) -> None: ...


class PreparationPort(Protocol):
    """The work that precedes a start."""

    blocked_reason: str
    is_waiting: bool
    awaits_data: bool

    def find_package(self) -> InstalledPackage | None: ...


class ReconfigurationPort(Protocol):
    """The application of changed files to a running process."""

    last_error: str
    is_hook_running: bool
    is_hook_postponed: bool

    @property
    def was_leader(self) -> bool: ...
    @property
    def keeps_configuration(self) -> bool: ...


class FailureReporterPort(Protocol):
    """The failure that is published to other hosts."""

    def get_current(self) -> ServiceFailure | None: ...
    def get_for_run(
        self, run: Run | None, *, out_of_memory: bool = False
    ) -> ServiceFailure | None: ...


class PublishedStatePort(Protocol):
    """The service's state as other hosts see it."""

    last_member: GroupMember | None

    def update(self) -> None: ...


class ExtraProcessPort(Protocol):
    """An additional process of a service, such as a worker."""

    machine: StateMachine
    name: str


class ServicePort(Protocol):
    """The members of `Service` that every part can use.

    Attributes:
        records: The service's persistent state on this host.
        run: The current process, with its release and rendered files.

    `send()` and `post()` queue an event.
    """

    spec: ServiceSpec
    name: str
    records: RecordStore
    machine: StateMachine
    run: ServiceRun
    error_boundary: ErrorBoundary
    is_unloading: bool

    def queue_rerender(self) -> None: ...
    @property
    def host(self) -> HostPort: ...
    @property
    def hooks(self) -> ServiceHooksPort: ...
    @property
    def secrets(self) -> SecretsInUsePort: ...
    @property
    def published(self) -> PublishedStatePort: ...
    @property
    def release(self) -> Ident | None: ...
    def send(self, event: Event, because: str = "") -> None: ...
    def post(self, event: ServiceEvent) -> None: ...


class ServiceForPreparation(ServicePort, Protocol):
    """What `Service` offers to the preparation of a start."""

    current_operation: ServiceTask  # The background operation, such as preparing a start.

    @property
    def files(self) -> GroupFileWriterPort: ...
    @property
    def overlap(self) -> OverlapPort: ...
    @property
    def configuration(self) -> ServiceConfigurationPort: ...
    @property
    def data_notices(self) -> DataNoticesPort: ...
    @property
    def role(self) -> RoleCredentialsPort: ...
    @property
    def state_trial(self) -> StateTrialPort: ...
    @property
    def secret_trial(self) -> SecretTrialPort: ...
    @property
    def are_extra_processes_down(self) -> bool: ...
    @property
    def is_down(self) -> bool: ...
    @property
    def dependency_states(self) -> dict[str, DependencyState]: ...
    def post_result(
        self,
        work_number: int,
        event: Event,
        because: str = "",
        prepared: PreparedRelease | None = None,
        *,
        broken: bool = False,
        out_of_memory: bool = False,
    ) -> None: ...
    def set_state_reason(self, reason: str, *, level: Level | None = None) -> None: ...


class ServiceForHooks(ServicePort, Protocol):
    """What `Service` offers to its lifecycle hooks."""

    current_operation: ServiceTask  # The background operation, such as preparing a start.

    @property
    def init_hook(self) -> InitHookPort: ...
    @property
    def release_hook(self) -> ReleaseHookPort: ...
    @property
    def start_log(self) -> StartLogPort: ...
    def post_result(
        self,
        work_number: int,
        event: Event,
        because: str = "",
        prepared: PreparedRelease | None = None,
        *,
        broken: bool = False,
        out_of_memory: bool = False,
    ) -> None: ...


class ServiceForConfiguration(ServicePort, Protocol):
    """What `Service` offers to the parts that render and apply its files."""

    @property
    def files(self) -> GroupFileWriterPort: ...
    @property
    def overlap(self) -> OverlapPort: ...
    @property
    def preparation(self) -> PreparationPort: ...
    @property
    def reconfiguration(self) -> ReconfigurationPort: ...
    @property
    def configuration(self) -> ServiceConfigurationPort: ...
    @property
    def monitor(self) -> ServiceMonitorPort: ...
    @property
    def start_log(self) -> StartLogPort: ...
    @property
    def config_trial(self) -> ConfigTrialPort: ...
    @property
    def secret_trial(self) -> SecretTrialPort: ...
    @property
    def turn(self) -> TurnPort: ...
    @property
    def are_all_processes_working(self) -> bool: ...
    @property
    def has_workers(self) -> bool: ...
    @property
    def dependency_states(self) -> dict[str, DependencyState]: ...
    def retry_or_rerender(self) -> None: ...
    def update_file_digests(self, before: Mapping[str, str], after: Mapping[str, str]) -> None: ...


class ServiceForRollback(ServicePort, Protocol):
    """What `Service` offers to the trials that roll back a failed change."""

    @property
    def job(self) -> object | None: ...
    @property
    def preparation(self) -> PreparationPort: ...
    @property
    def reconfiguration(self) -> ReconfigurationPort: ...
    @property
    def configuration(self) -> ServiceConfigurationPort: ...
    @property
    def port_conflict(self) -> PortConflictPort: ...
    @property
    def start_log(self) -> StartLogPort: ...
    @property
    def turn(self) -> TurnPort: ...
    @property
    def is_up_to_date(self) -> bool: ...
    @property
    def starting_processes(self) -> Sequence[ExtraProcessPort]: ...
    def apply_spec(self, spec: ServiceSpec) -> None: ...
    def retry_or_rerender(self) -> None: ...


class ServiceForHealthChecks(ServicePort, Protocol):
    """What `Service` offers to its probes and the detection of port conflicts."""

    rollout_check_period_s: float | None

    @property
    def overlap(self) -> OverlapPort: ...
    @property
    def monitor(self) -> ServiceMonitorPort: ...
    @property
    def port_conflict(self) -> PortConflictPort: ...


class ServiceForBalancers(ServicePort, Protocol):
    """What `Service` offers to its registration with load balancers."""

    current_operation: ServiceTask  # The background operation, such as preparing a start.

    @property
    def monitor(self) -> ServiceMonitorPort: ...
    def post_result(
        self,
        work_number: int,
        event: Event,
        because: str = "",
        prepared: PreparedRelease | None = None,
        *,
        broken: bool = False,
        out_of_memory: bool = False,
    ) -> None: ...


class ServiceForJobs(ServicePort, Protocol):
    """What `Service` offers to the part that runs it as a job."""

    @property
    def failure_reporter(self) -> FailureReporterPort: ...
    @property
    def state_trial(self) -> StateTrialPort: ...
    @property
    def is_idle(self) -> bool: ...


class ServiceForReports(ServicePort, Protocol):
    """What `Service` offers to the parts that report its state and failures."""

    out_of_rotation_reason: str

    @property
    def files(self) -> GroupFileWriterPort: ...
    @property
    def overlap(self) -> OverlapPort: ...
    @property
    def preparation(self) -> PreparationPort: ...
    @property
    def failure_reporter(self) -> FailureReporterPort: ...
    @property
    def configuration(self) -> ServiceConfigurationPort: ...
    @property
    def registration(self) -> RegistrationPort: ...
    @property
    def start_log(self) -> StartLogPort: ...
    @property
    def secret_trial(self) -> SecretTrialPort: ...
    @property
    def turn(self) -> TurnPort: ...
    @property
    def serving(self) -> bool: ...
    @property
    def failing_processes(self) -> Sequence[ExtraProcessPort]: ...
    @property
    def health(self) -> ServiceHealth: ...
    def retry_or_rerender(self) -> None: ...


class ServiceForTurn(ServicePort, Protocol):
    """What `Service` offers to the part that waits for its turn to restart."""

    @property
    def files(self) -> GroupFileWriterPort: ...
    @property
    def reconfiguration(self) -> ReconfigurationPort: ...
    @property
    def registration(self) -> RegistrationPort: ...
    @property
    def is_up_to_date(self) -> bool: ...
    @property
    def serving(self) -> bool: ...
    @property
    def failing_processes(self) -> Sequence[ExtraProcessPort]: ...
    @property
    def starting_processes(self) -> Sequence[ExtraProcessPort]: ...


class ServiceForOverlap(ServicePort, Protocol):
    """What `Service` offers to a zero-downtime update."""

    rollout_check_period_s: float | None

    def use_run(self, run: ServiceRun) -> None: ...
    def end_warm_up(self) -> None: ...
    @property
    def registration(self) -> RegistrationPort: ...
    @property
    def start_log(self) -> StartLogPort: ...
    def set_state_reason(self, reason: str, *, level: Level | None = None) -> None: ...
