"""Messages that load, start, stop and run services.

An ident is a package identifier such as `origin/name`. A spec is the TOML file with a service's
settings, a bind is a dependency on another service group, and a bundle is a package that lists
several services to load together.
"""

from msgspec import UNSET, Struct, UnsetType, field
from msgspec.structs import asdict

from steadlib.limits import COMMAND_WAIT_S
from steadlib.messages import from_plain
from supervisor.base.control.messages import Duration, OperatorRole, Request, Revision
from supervisor.model.messages.service_status import RunRow, ServiceRow


class LoadOptions(Struct, kw_only=True, omit_defaults=True):
    """The options of `stead svc load` as the user entered them.

    An option that is None keeps its current value.
    """

    name: str | None = None
    group: str | None = None
    channel: str | None = None
    url: str | None = None
    config_from: str | None = None
    strategy: str | None = None
    condition: str | None = None
    policy: dict[str, object] | None = None  # The `update` table of a spec file.
    topology: str | None = None
    binds: list[str] | None = None
    binding_mode: str | None = None
    load_balancers: list[str] | None = None
    after: list[str] | None = None
    requires_ready: list[str] | None = None
    every: str | None = None
    cron: str | None = None
    time_zone: str | None = None
    overlap: str | None = None
    jitter: str | None = None
    run_timeout_s: Duration | None = None
    shutdown_timeout_s: Duration | None = None
    drain_s: Duration | None = None
    warm_up_s: Duration | None = None
    health_check_interval_s: Duration | None = None
    restart_after: int | None = None
    hook_timeouts: list[str] | None = None
    instances: list[str] | None = None
    run_on: list[str] | None = None
    jobs: str | None = None
    limits: list[str] | None = None
    new_privileges: bool | None = None
    isolate: bool | None = None
    publish: list[str] | None = None
    aws_role: str | None = None
    share_data: bool | None = None
    wait_for_memory: bool | None = None

    def settings(self) -> dict[str, object]:
        """Return the options that are set, except `name`, which only selects the service."""
        return {
            key: value for key, value in asdict(self).items() if value is not None and key != "name"
        }


class AbsentService(Struct):
    """The result for a service that the supervisor has already forgotten."""

    service: str
    state: str


class BundleRow(Struct, kw_only=True):
    service: str
    bundle: bool = True
    state: str
    because: str
    services: dict[str, ServiceRow]


ServiceResult = ServiceRow | BundleRow | AbsentService


class ServiceRequest(Request[ServiceResult], kw_only=True):
    """A request that returns the resulting state of a service or a bundle."""

    # Whether to wait through the health-check period, and to report a timeout as unconfirmed.
    # Otherwise the request only waits for the service's state, and a timeout is a failure.
    awaits_outcome: bool = False

    @classmethod
    def read_reply(cls, value: object) -> ServiceResult:
        """Decode the reply, inferring its type from its fields because it has no tag."""
        subject = f"the reply to `{cls.command_name()}`"
        if not isinstance(value, dict) or "because" not in value:
            return from_plain(value, AbsentService, thing=subject)
        if "services" in value:
            return from_plain(value, BundleRow, thing=subject)
        return from_plain(value, ServiceRow, thing=subject)


class LoadService(ServiceRequest, tag="load"):
    required_role = OperatorRole.ADMINISTER
    ident: str
    options: LoadOptions = field(default_factory=LoadOptions)
    force: bool = False
    wait_s: Duration = 0
    # A request with options keeps the running release, even if the supervisor knows none of them.
    has_options: bool = False

    def __post_init__(self) -> None:
        self.has_options |= bool(self.options.settings())


class LoadSpec(ServiceRequest, tag="load"):
    """Load a service from the text of a spec file. A loaded service keeps its release."""

    required_role = OperatorRole.ADMINISTER
    spec: str
    release: str = ""  # The release with which a new service starts.
    # Whether a bind whose members are all unreachable uses those members instead of waiting.
    accepts_lost_binds: bool = False
    wait_s: Duration = 0


class StateChange(ServiceRequest, kw_only=True):
    required_role = OperatorRole.OPERATE
    name: str
    wait_s: Duration = COMMAND_WAIT_S
    # This applies only to a stop caused by this request.
    shutdown_timeout_s: Duration | None = None


class StartService(StateChange, tag="start"):
    pass


class StopService(StateChange, tag="stop"):
    pass


class RestartService(StateChange, tag="restart"):
    in_turn: bool = False  # Whether to respect the group's `max-unavailable`.


class UnloadService(StateChange, tag="unload"):
    required_role = OperatorRole.ADMINISTER


class AwaitOutcome(Request[None], tag="outcome", kw_only=True):
    """Wait for the outcome of the changes that earlier requests have made."""

    required_role = OperatorRole.ADMINISTER
    services: list[str]
    loaded: list[str] = []  # The services that the caller has just loaded.
    # The version that the caller has stored for each group, or None if it was up to date.
    configs: dict[str, Revision | None] = {}
    period_s: Duration | None = None  # This replaces the services' health-check period.
    wait_s: Duration


class RunResult(RunRow, kw_only=True):
    service: str
    exit_code: int
    process: str | UnsetType = UNSET
    output_since: float | UnsetType | None = UNSET  # The Unix time at which the run's log begins.


class RunOnce(Request[RunResult], tag="run once"):
    required_role = OperatorRole.OPERATE
    ident: str  # A package, or the name of a loaded job.
    id: str  # The caller chooses the ID, which makes the request idempotent.
    args: list[str] = []
    options: LoadOptions = field(default_factory=LoadOptions)
    process: str = ""
    timeout_s: Duration = 0  # Zero means no limit.


class Need(Struct, kw_only=True):
    """A service, such as a database, that an application needs but is not yet bound to."""

    bind: str  # The name of the application's bind.
    title: str
    ident: str
    installed: bool  # Whether the package is installed on this host.
    service: str
    group: str
    exists: bool  # Whether the service already exists.
    port: int
    passwords: list[tuple[str, str]]  # The groups and keys that need the same new password.


class SharedNeed(Struct, kw_only=True):
    """A needed service that other hosts will use as well."""

    group: str
    title: str
    # The configuration that opens the service to other hosts, or empty if it is already open.
    body: bytes


class Needs(Struct, kw_only=True):
    """The services and secrets that must be set up before an application can run."""

    service: str
    group: str
    host_id: str = field(name="host")  # The member ID of the responding host.
    binds: list[str]
    # The application's configuration keys that need a random value.
    secret_keys: list[str] = field(name="secrets")
    required_services: list[Need] = field(name="needs")
    # The options that the needed services inherit: the channel, the depot URL and the isolation.
    depot_options: LoadOptions = field(name="depot")
    # The member IDs of the hosts in `FindNeeds.share_with`.
    sharing_host_ids: list[str] = field(name="sharing")
    shared_services: list[SharedNeed] = field(name="shared")


class FindNeeds(Request[Needs], tag="needs"):
    required_role = OperatorRole.ADMINISTER
    ident: str
    options: LoadOptions = field(default_factory=LoadOptions)
    # The other hosts that will use the needed services.
    share_with: list[str] = field(name="share", default_factory=list)
