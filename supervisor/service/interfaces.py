"""Interfaces between a service and its components, which are called parts.

`Service` (see instance.py) implements `ServicePort` and holds the list of parts. To add a part,
subclass `ServicePart` in a new module and add it to that list. The other protocols describe single
parts, so that parts can call each other without circular imports. Each of them names the class
that implements it and documents its methods. In these names, "port" means an interface.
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


class Hooks(Protocol):
    """The runner of a service's hooks. See `ServiceHooks`."""

    @property
    def names(self) -> frozenset[str]: ...
    def timeout_s(self, name: str) -> float | None: ...
    def environment(self) -> dict[str, str]: ...
    async def run(self, name: str) -> HookOutcome: ...
    async def run_command(
        self, argv: list[str], name: str, timeout_s: float | None
    ) -> HookOutcome: ...


class InitRun(Protocol):
    """The runner of the init hook. See `InitHook`."""

    async def run(self) -> HookOutcome | None: ...


class ReleaseRun(Protocol):
    """The runner of the release hook. See `ReleaseHook`."""

    async def finish_adopted(self) -> HookOutcome | None: ...
    async def run_if_due(self) -> HookOutcome | None: ...


class GroupFiles(Protocol):
    """The writer of the files that were uploaded to the service group. See `GroupFileWriter`."""

    @property
    def reports(self) -> Mapping[str, FileReport] | None: ...
    @property
    def wants_turn(self) -> bool: ...
    @property
    def is_settled(self) -> bool: ...
    def write(self, prepared: PreparedRelease, *, force: bool) -> bool: ...
    def refresh(self, prepared: PreparedRelease) -> None: ...


class HealthMonitor(Protocol):
    """The periodic probes and load balancer tasks. See `ServiceMonitor`."""

    def check_health_now(self) -> None: ...
    def start_registration(
        self, balancer: str, work: Callable[[], Coroutine[None, None, None]]
    ) -> None: ...
    def cancel_registration(self, balancer: str) -> None: ...
    def list_probe_addresses(self) -> list[tuple[str, int]]: ...


class LoadBalancers(Protocol):
    """The service's registration with its load balancers. See `Registration`."""

    @property
    def wait_reason(self) -> str: ...
    @property
    def is_unhealthy_everywhere(self) -> bool: ...
    async def deregister(self) -> None: ...


class RestartTurn(Protocol):
    """The service's turn to restart. See `Turn`."""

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


class Conflict(Protocol):
    """A conflict with another process over the service's port. See `PortConflict`."""

    reason: str

    @property
    def suggested_command(self) -> str: ...
    def record_port(self, port: int) -> None: ...


class LastStart(Protocol):
    """The output of the latest start attempt. See `StartLog`."""

    @property
    def displayed_lines(self) -> list[str]: ...
    @property
    def failed_hook(self) -> str: ...
    def begin(self, name: str) -> None: ...
    def last_lines(self) -> list[str]: ...


class ConfigTrialPort(Protocol):
    """The automatic rollback of a failing configuration. See `ConfigTrial`."""

    suggested_command: str

    def record_rollback_target(self) -> None: ...
    def inherit_status(self) -> None: ...
    def on_failure(self, reason: str, *, starting: bool, hook: str = "") -> None: ...


class SecretTrialPort(Protocol):
    """The automatic rollback of a failing secret. See `SecretTrial`."""

    @property
    def reports(self) -> Mapping[str, SecretReport]: ...
    def record_progress(self) -> None: ...
    def on_failure(self, reason: str) -> None: ...
    def on_rejection(self, reason: str) -> None: ...
    def on_blocked_start(self, error: Exception) -> None: ...


class Notices(Protocol):
    """The warnings about a service's data. See `DataNotices`."""

    async def before_start(self, package: InstalledPackage) -> None: ...


class Role(Protocol):
    """The credentials of the service's AWS role. See `RoleCredentials`."""

    async def before_start(self, account: Account) -> None: ...


class ReleaseTrial(Protocol):
    """The automatic rollback of a failing release or spec. See `StateTrial`."""

    last_rollback: LocalRollback | None

    def select_release(self, release: Ident) -> None: ...
    def record_started(self, release: Ident) -> None: ...
    def on_trial_passed(self) -> None: ...
    def on_failure(self, reason: str, *, started: bool = True) -> bool: ...


class ServiceSecrets(Protocol):
    """The secrets in the service's rendered files. See `SecretsInUse`."""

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


class Configuration(Protocol):
    """The rendering of the service's configuration files. See `ServiceConfiguration`."""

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


class OldInstance(Protocol):
    """The instance that keeps serving during a zero-downtime update. See `Overlap`."""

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


class StartPreparation(Protocol):
    """The work that precedes a start. See `Preparation`."""

    blocked_reason: str
    is_waiting: bool

    def find_package(self) -> InstalledPackage | None: ...


class FileChanges(Protocol):
    """The application of changed files to a running process. See `Reconfiguration`."""

    last_error: str
    is_hook_running: bool
    is_hook_postponed: bool

    @property
    def was_leader(self) -> bool: ...
    @property
    def keeps_configuration(self) -> bool: ...


class FailureReporterPort(Protocol):
    """The failure that is published to other hosts. See `FailureReporter`."""

    def get_current(self) -> ServiceFailure | None: ...
    def get_for_run(
        self, run: Run | None, *, out_of_memory: bool = False
    ) -> ServiceFailure | None: ...


class Published(Protocol):
    """The service's state as other hosts see it. See `PublishedState`."""

    last_member: GroupMember | None

    def update(self) -> None: ...


class ExtraProcessPort(Protocol):
    """An additional process of a service, such as a worker."""

    machine: StateMachine
    name: str


class ServicePort(Protocol):
    """The interface that a service offers to its components.

    Attributes:
        records: The service's persistent state on this host.
        run: The current process, with its release and rendered files.
        current_operation: The current background operation, such as preparing a start.
        is_unloading: Whether the service is being unloaded.
        failing_processes: The additional processes that have failed.
        dependency_states: The states of the local services that must start before this one.

    `apply_spec()` applies a new spec. `send()` and `post()` queue an event, and `post_result()`
    queues the result of a background operation.
    """

    spec: ServiceSpec
    name: str
    records: RecordStore
    machine: StateMachine
    run: ServiceRun
    error_boundary: ErrorBoundary
    current_operation: ServiceTask
    rollout_check_period_s: float | None
    is_unloading: bool
    out_of_rotation_reason: str

    def use_run(self, run: ServiceRun) -> None: ...
    def end_warm_up(self) -> None: ...
    def queue_rerender(self) -> None: ...
    @property
    def host(self) -> HostPort: ...
    @property
    def job(self) -> object | None: ...
    @property
    def hooks(self) -> Hooks: ...
    @property
    def init_hook(self) -> InitRun: ...
    @property
    def release_hook(self) -> ReleaseRun: ...
    @property
    def files(self) -> GroupFiles: ...
    @property
    def secrets(self) -> ServiceSecrets: ...
    @property
    def overlap(self) -> OldInstance: ...
    @property
    def preparation(self) -> StartPreparation: ...
    @property
    def reconfiguration(self) -> FileChanges: ...
    @property
    def failure_reporter(self) -> FailureReporterPort: ...
    @property
    def configuration(self) -> Configuration: ...
    @property
    def published(self) -> Published: ...
    @property
    def data_notices(self) -> Notices: ...
    @property
    def role(self) -> Role: ...
    @property
    def monitor(self) -> HealthMonitor: ...
    @property
    def registration(self) -> LoadBalancers: ...
    @property
    def port_conflict(self) -> Conflict: ...
    @property
    def start_log(self) -> LastStart: ...
    @property
    def state_trial(self) -> ReleaseTrial: ...
    @property
    def config_trial(self) -> ConfigTrialPort: ...
    @property
    def secret_trial(self) -> SecretTrialPort: ...
    @property
    def turn(self) -> RestartTurn: ...
    @property
    def is_up_to_date(self) -> bool: ...
    @property
    def is_idle(self) -> bool: ...
    @property
    def serving(self) -> bool: ...
    @property
    def failing_processes(self) -> Sequence[ExtraProcessPort]: ...
    @property
    def starting_processes(self) -> Sequence[ExtraProcessPort]: ...
    @property
    def are_extra_processes_down(self) -> bool: ...
    @property
    def are_all_processes_working(self) -> bool: ...
    @property
    def is_down(self) -> bool: ...
    @property
    def has_workers(self) -> bool: ...
    @property
    def health(self) -> ServiceHealth: ...
    @property
    def release(self) -> Ident | None: ...
    def apply_spec(self, spec: ServiceSpec) -> None: ...
    @property
    def dependency_states(self) -> dict[str, DependencyState]: ...
    def send(self, event: Event, because: str = "") -> None: ...
    def post(self, event: ServiceEvent) -> None: ...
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
    def retry_or_rerender(self) -> None: ...
    def update_file_digests(self, before: Mapping[str, str], after: Mapping[str, str]) -> None: ...
    def set_state_reason(self, reason: str, *, level: Level | None = None) -> None: ...
