"""Messages that load, start, stop and run services.

An ident is a package identifier such as `origin/name`. A spec is the TOML file with a service's
settings, a bind is a dependency on another service group, and a bundle is a package that lists
several services to load together.
"""

from collections.abc import Collection
from dataclasses import replace
from typing import Any, Final, Self

from msgspec import UNSET, Struct, UnsetType, defstruct, field
from msgspec.structs import asdict

from steadlib.limits import COMMAND_WAIT_S
from steadlib.messages import from_plain
from steadlib.schedules import schedule
from steadlib.schedules.schedule import Schedule
from supervisor.base.control.messages import Duration, OperatorRole, Request, Revision
from supervisor.model.messages.service_status import RunRow, ServiceRow
from supervisor.model.spec import update_policy
from supervisor.model.spec.spec import SCHEDULE_SETTINGS, SETTINGS, ServiceSpec

# The settings that have an option, by the name of their field in `LoadOptions`.
OPTION_SETTINGS: Final = {
    setting.request_field or name: setting
    for name, setting in {**SETTINGS, **SCHEDULE_SETTINGS}.items()
    if setting.section
}


def _define_option_fields() -> type[Struct]:
    fields = []
    for name, setting in OPTION_SETTINGS.items():
        option_type = setting.type.option_type
        fields.append((name, (Duration if option_type is float else option_type) | None, None))
    return defstruct("OptionFields", fields, kw_only=True)


class LoadOptions(_define_option_fields(), kw_only=True, omit_defaults=True):  # type: ignore[misc, call-arg]
    """The options of `stead svc load`, with a field for each entry of OPTION_SETTINGS.

    An option that is None keeps its current value.
    """

    policy: dict[str, object] | None = None  # The `update` table of a spec file.
    unset: list[str] | None = None  # The keys whose value becomes None, which no option can say.

    @classmethod
    def between(cls, old: ServiceSpec, new: ServiceSpec, always: Collection[str] = ()) -> Self:
        """Return the options that change one spec into another, apart from its schedule.

        The specs may differ only in settings that have an option. The keys in `always` get an
        option even if they do not change.
        """
        options: dict[str, object] = {}
        unset = []
        for name, setting in SETTINGS.items():
            before, after = getattr(old, name), getattr(new, name)
            if after is None and before is not None:
                unset.append(setting.key)
            elif after is not None and (before != after or setting.key in always):
                options[setting.request_field or name] = setting.to_option(before, after)
        policy = {
            setting.key: setting.to_option(None, getattr(new.policy, name))
            for name, setting in update_policy.POLICY_SETTINGS.items()
            if getattr(old.policy, name) != getattr(new.policy, name) or setting.key in always
        }
        return cls(**options, policy=policy or None, unset=unset or None)

    def apply_to(self, spec: ServiceSpec) -> ServiceSpec:
        """Return the spec with only these options changed. Raise FormatError if one is invalid."""
        subject, options = f"service {spec.name}", self.settings()
        changes: dict[str, Any] = {"schedule": _merge_schedule(spec.schedule, self)}
        for name, setting in SETTINGS.items():
            if (option := options.get(setting.request_field or name)) is not None:
                changes[name] = setting.apply_option(getattr(spec, name), option, subject)
            elif setting.key in (self.unset or ()) and name in OPTION_SETTINGS:
                changes[name] = setting.default
        if self.policy:
            changes["policy"] = update_policy.read(self.policy, "update policy", spec.policy)
        return replace(spec, **changes).validate(subject)

    def settings(self) -> dict[str, object]:
        """Return the options that are set, except `name`, which only selects the service."""
        return {
            key: value for key, value in asdict(self).items() if value is not None and key != "name"
        }


def _merge_schedule(current: Schedule | None, options: LoadOptions) -> Schedule | None:
    """Apply the scheduling options to an existing schedule.

    Setting `every` removes `cron` and vice versa. An empty value for either removes the schedule.
    """
    overrides = {key: value for key, value in options.settings().items() if key in schedule.KEYS}
    if not overrides:
        return current
    settings = {**schedule.to_table(current), **overrides}
    for option, conflicting_keys in (("every", ("cron", "time_zone")), ("cron", ("every",))):
        if overrides.get(option):
            settings = {
                key: value
                for key, value in settings.items()
                if key not in conflicting_keys or key in overrides
            }
    if overrides.get("every") == "" or overrides.get("cron") == "":
        settings = {}
    return schedule.read(settings, "schedule")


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
    replaces_data: bool = False  # If so, the next start runs the release hook again.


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


class StopJob(Request[list[str]], tag="stop job"):
    """Interrupt a service's running jobs, or only that of `process`, and return their names."""

    required_role = OperatorRole.OPERATE
    name: str
    process: str = ""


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
    login: str = ""  # The configuration for the user and database that the application declares.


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
