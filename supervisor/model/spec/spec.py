"""The service spec, a TOML file that describes the desired state of a service.

A spec names the package by its ident (`origin/name`, optionally with a version and release), the
depot and channel that supply updates, and the binds, which are dependencies on service groups.
The directory of spec files is the host's desired state. Missing fields take their defaults, and
unknown fields are preserved. `reconcile` compares two specs and returns the action to take.

Each field of `ServiceSpec` declares its setting (see setting.py). The file format, the option of
`svc load`, the request and the reference page follow from that declaration.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, fields, replace
from enum import StrEnum
from typing import Any, Final

from msgspec import Struct, structs

from hart.ident import NAME, Ident
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_url import URL_BIND
from hart.runtime.hook_timeouts import TIMED_HOOKS, parse_timeouts
from hart.runtime.processes import PROCESS_NAME, parse_instances
from hart.runtime.resource_limits import LIMITS, format_exact_amount, parse_limits
from hart.toml import dumps, loads
from steadlib.errors import ConfigError, ErrorCode, FormatError, SteadError, with_next
from steadlib.fields import Fields
from steadlib.schedules import schedule
from steadlib.schedules.schedule import Overlap, Schedule
from supervisor.model.spec import durations, update_policy
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.model.spec.publication import Publication
from supervisor.model.spec.setting import (
    FLAG,
    INTERVAL,
    LIVE,
    RESTART,
    SECONDS,
    Section,
    Setting,
    collect_settings,
    integer_up_to,
    list_of,
    one_of,
    optional_text,
    parse_in,
    read_settings,
    table_of,
    text_of,
)
from supervisor.model.spec.update_policy import DEFAULT_POLICY, Policy

DEFAULT_CHANNEL: Final = "stable"
# Habitat writes this URL into a spec if the user did not choose a depot.
PUBLIC_DEPOT: Final = "https://bldr.habitat.sh"
# The limit for `restart_after`. At one check per second, this is eleven days.
RESTART_AFTER_MAX: Final = 1_000_000
# For example, `arn:aws:iam::123456789012:role/web`.
ROLE_ARN: Final = re.compile(r"arn:[\w-]+:iam::[0-9]{12}:role/[\w+=,.@/-]+", re.ASCII)


class Strategy(StrEnum):
    NONE = "none"
    AT_ONCE = "at-once"
    ROLLING = "rolling"  # Update the group in health-checked batches, with automatic rollback.


class Condition(StrEnum):
    LATEST = "latest"  # Use the newest release in the channel or on the host.
    TRACK_CHANNEL = "track-channel"  # Use the head of the channel, even if it is an older release.


class Topology(StrEnum):
    STANDALONE = "standalone"
    LEADER = "leader"  # One member of the group holds a lease and is the leader.


class BindingMode(StrEnum):
    STRICT = "strict"  # Wait for the binds before the first start.
    RELAXED = "relaxed"  # Start without waiting for the binds.


# A spec file has these keys at its top level, and not in the [update] table.
TOP_LEVEL_POLICY_KEYS = ("traffic_check", "error_counter")


class JobMode(StrEnum):
    """How often each run of a scheduled job takes place in a group without a leader."""

    EACH_HOST = "each-host"
    ONCE = "once"


class DesiredState(StrEnum):
    UP = "up"
    DOWN = "down"


@dataclass(frozen=True, slots=True, order=True)
class Bind:
    """A link from a package's bind to a service group, written `name:service.group`."""

    name: str
    group: str

    @classmethod
    def parse(cls, text: str) -> Bind:
        name, _, group = text.partition(":")
        try:
            # Validate the name with the rules for package names. The origin is a placeholder.
            return cls(Ident("o", name).name, str(ServiceGroup.parse(group)))
        except FormatError:
            raise FormatError(
                f"bind {text!r}",
                "is not NAME:SERVICE.GROUP",
                next="write it like redis:redis.default",
            ) from None

    def __str__(self) -> str:
        return f"{self.name}:{self.group}"


class ServiceGroup(Struct, frozen=True, order=True):
    """The name of a service group, written `service.group`."""

    service: str
    group: str

    @classmethod
    def parse(cls, text: str) -> ServiceGroup:
        service, dot, group = text.partition(".")
        try:
            # Validate both parts with the rules for package names. The origin is a placeholder.
            return cls(Ident("o", service).name, Ident("o", group if dot else "").name)
        except FormatError:
            example = f"{text}.default" if NAME.fullmatch(text) else "redis.default"
            raise FormatError(
                f"service group {text!r}", "is not SERVICE.GROUP", next=f"for example {example}"
            ) from None

    def __str__(self) -> str:
        return f"{self.service}.{self.group}"


def parse_bundle_name(text: str) -> str:
    return str(Ident.parse(text).family) if text else ""


def validate_service_name(text: str) -> str:
    """Validate and return a service name, which is also used as a directory name.

    Raise FormatError unless it is valid as a package name.
    """
    try:
        return Ident("o", text).name  # The origin is a placeholder.
    except FormatError:
        raise FormatError(
            f"service name {text!r}",
            "is not a valid name",
            next="use only letters, digits, - and _, for example web-a",
        ) from None


def validate_role_arn(role: str) -> str:
    if role and not ROLE_ARN.fullmatch(role):
        raise FormatError(
            f"the AWS role {role!r}",
            "is not the ARN of an IAM role",
            next="use an ARN such as arn:aws:iam::123456789012:role/web",
        )
    return role


def parse_placement(table: object, *, subject: str) -> dict[str, tuple[str, ...]]:
    hosts = Fields(table, f"{subject} [run_on]")
    return {process: tuple(hosts.texts(process)) for process in hosts.table}


SERVICE_NAME: Final = text_of("NAME", validate_service_name)
SERVICES: Final = list_of("SERVICE", validate_service_name)
CHANNEL: Final = text_of("CHANNEL", str)
DIRECTORY: Final = optional_text("DIRECTORY")
DURATION: Final = text_of("DURATION", str)
ROLE: Final = structs.replace(text_of("ARN", validate_role_arn), option_hint="; '' to clear")
STRATEGY: Final = one_of(Strategy)
CONDITION: Final = one_of(Condition)
BINDS: Final = list_of("NAME:SERVICE.GROUP", Bind.parse)
BALANCERS: Final = list_of("KIND:NAME[,KEY=VALUE]", LoadBalancer.parse)
SOURCES: Final = list_of("[PORT=]SOURCE", Publication.parse, unique=True)
TIMEOUTS: Final = table_of("hook timeout", "HOOK=SECONDS", parse_timeouts, TIMED_HOOKS, float)
AMOUNTS: Final = table_of("limit", "NAME=AMOUNT", parse_limits, LIMITS, str, format_exact_amount)
COUNTS: Final = table_of("instances", "PROCESS=N", parse_instances, PROCESS_NAME, int)
HOSTS: Final = table_of(
    "run-on",
    "PROCESS=HOST,HOST",
    parse_placement,
    PROCESS_NAME,
    lambda text: text.replace(",", " ").split() or None,
    lambda _, hosts: ",".join(hosts),
)
# These keys together make up `ServiceSpec.schedule`, and `schedule.read` validates them.
SCHEDULE_SETTINGS: Final = {
    key: Setting(key, value_type, default, RESTART, Section.JOBS, help=text)
    for key, value_type, default, text in (
        ("every", DURATION, "", "Run as a job at this interval, such as 15m; '' to be a service"),
        ("cron", text_of("EXPRESSION", str), "", 'Run as a job by cron, such as "0 3 * * *"'),
        ("time_zone", text_of("ZONE", str), "UTC", "Time zone of the cron expression"),
        ("overlap", one_of(Overlap), "skip", "What to do if a run is due during the previous run"),
        ("jitter", DURATION, "0s", "Delay each run by a random time of up to DURATION"),
    )
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceSpec:
    """The desired state of one service. Durations are in seconds.

    The service is a job if it has a `schedule` or if `run_once` holds the ID of its single run (see
    lifecycle/job_runs.py).
    """

    ident: Ident
    instance: str | None = Setting(
        "name", SERVICE_NAME, None, RESTART, Section.COMMON, request_field="name"
    ).with_help(
        "Service name, for running one package as several services", default="the package name"
    )
    group: str = Setting(
        "group", text_of("GROUP", str), "default", RESTART, Section.COMMON
    ).with_help("Service group. Members of a group share their configuration")
    url: str | None = Setting(
        "bldr_url", optional_text("URL"), None, LIVE, Section.COMMON, "-u --url"
    ).with_help("Depot URL", default="STEAD_DEPOT_URL")
    channel: str = Setting(
        "channel", CHANNEL, DEFAULT_CHANNEL, LIVE, Section.COMMON, in_status=True
    ).with_help("Install and update from this channel")
    topology: Topology = Setting(
        "topology", one_of(Topology), Topology.STANDALONE, RESTART, Section.START, "-t --topology"
    ).with_help(
        "standalone: all members are equal; leader: the members elect a leader, which holds a lease"
    )
    strategy: Strategy = Setting(
        "update_strategy",
        STRATEGY,
        Strategy.NONE,
        LIVE,
        Section.COMMON,
        "-s --strategy",
        in_status=True,
    ).with_help(
        "Update strategy. none: update manually; at-once: each host updates as soon as the "
        "channel has a new release; rolling: update the group in health-checked batches. at-once "
        "and rolling roll back automatically"
    )
    condition: Condition = Setting(
        "update_condition", CONDITION, Condition.LATEST, LIVE, Section.ROLLING
    ).with_help(
        "latest: update only to newer releases; track-channel: also follow the channel to older "
        "releases. Applies to at-once too"
    )
    policy: Policy = DEFAULT_POLICY  # The [update] table, whose settings `Policy` declares.
    binds: tuple[Bind, ...] = Setting(
        "binds", BINDS, (), RESTART, Section.COMMON, "--bind", in_status=True
    ).with_help("Connect the package's bind NAME to a service group")
    binding_mode: BindingMode = Setting(
        "binding_mode", one_of(BindingMode), BindingMode.STRICT, RESTART, Section.START
    ).with_help("strict: start once every bind has a ready member; relaxed: start immediately")
    load_balancers: tuple[LoadBalancer, ...] = Setting(
        "load_balancers", BALANCERS, (), LIVE, Section.BALANCERS, "--load-balancer"
    ).with_help(
        "Load balancer to register the service with when it is ready, and to drain it from before "
        "it stops, such as aws-target-group:web,port=8080"
    )
    config_from: str | None = Setting(
        "config_from", DIRECTORY, None, RESTART, Section.OTHER
    ).with_help(
        "Load hooks and config templates from this directory, for development",
        default="from the package",
    )
    after: tuple[str, ...] = Setting(
        "after", SERVICES, (), LIVE, Section.START, in_status=True
    ).with_help("Start after SERVICE on this host")
    requires_ready: tuple[str, ...] = Setting(
        "requires_ready", SERVICES, (), LIVE, Section.START, in_status=True
    ).with_help("Wait until SERVICE on this host is ready before starting")
    schedule: Schedule | None = None  # See SCHEDULE_SETTINGS.
    run_once: str = Setting("run_once", text_of("ID", str), "", RESTART, None).with_help(
        "ID of the single run that `stead svc run-once` has started. A host file cannot set it"
    )
    run_timeout_s: float | None = Setting(
        "run_timeout", INTERVAL, None, RESTART, Section.JOBS
    ).with_help("Time limit for each run", default="no limit")
    bundle: str = Setting(
        "bundle", text_of("ORIGIN/NAME", parse_bundle_name), "", LIVE, None, in_status=True
    ).with_help("Bundle from which the service was loaded")
    desired: DesiredState = Setting(
        "desired_state", one_of(DesiredState), DesiredState.UP, RESTART, None
    ).with_help("Whether the service should run. `stead svc start` and `stead svc stop` set it")
    shutdown_timeout_s: float | None = Setting(
        "shutdown_timeout", SECONDS, None, LIVE, Section.START
    ).with_help("Time between the stop signal and SIGKILL", default="from the plan, or 30")
    drain_s: float | None = Setting("drain", SECONDS, None, LIVE, Section.START).with_help(
        "Time to drain connections before the stop signal is sent",
        default="from the plan, or until the other hosts are notified",
    )
    health_check_interval_s: float | None = Setting(
        "health_check_interval", INTERVAL, None, RESTART, Section.HEALTH
    ).with_help("Time between health checks", default="from the plan, or 30")
    restart_after: int | None = Setting(
        "restart_after", integer_up_to(RESTART_AFTER_MAX - 1), None, LIVE, Section.HEALTH
    ).with_help(
        "Restart the service after N consecutive failed health checks, one group member at a "
        "time; 0 disables this",
        default="from the plan, or 0",
    )
    hook_timeouts: Mapping[str, float] = Setting(
        "hook_timeouts", TIMEOUTS, {}, LIVE, Section.HEALTH, "--hook-timeout"
    ).with_help(
        "Timeout in seconds for a hook, such as init=3600, or 0 for no limit. HOOK is one of: "
        f"{' '.join(TIMED_HOOKS)}",
        default="from the plan; init has no limit",
    )
    limits: Mapping[str, float] = Setting(
        "limits", AMOUNTS, {}, RESTART, Section.LIMITS, "--limit"
    ).with_help(
        "Resource limit, such as memory=512MiB, cpu=1.5, pids=200, nofile=4096 or core=0",
        default="from the plan, or pids=8192 core=0",
    )
    new_privileges: bool | None = Setting(
        "new_privileges", FLAG, None, RESTART, Section.LIMITS
    ).with_help(
        "Allow the service's processes to gain privileges, for example with sudo",
        default="from the plan, or no",
    )
    isolate: bool = Setting("isolate", FLAG, False, RESTART, Section.ISOLATION).with_help(
        "Run the service as its own user, with a private view of the host and closed ports"
    )
    publish: tuple[Publication, ...] = Setting(
        "publish", SOURCES, (), LIVE, Section.ISOLATION
    ).with_help(
        "Open the ports of an isolated service to SOURCE: any, an address, a CIDR block or "
        "SERVICE.GROUP",
        default="only binds and routes",
    )
    private_network: bool | None = Setting("private_network", FLAG, None, LIVE, None).with_help(
        "Whether a fleet's service has its tunnel address as `sys.ip`. `stead apply` sets it",
        default="from the private network's configuration",
    )
    aws_role: str = Setting(
        "aws_role", ROLE, "", RESTART, Section.ISOLATION, in_status=True, in_project=True
    ).with_help(
        "ARN of an IAM role whose credentials only this service receives. Requires isolation"
    )
    instances: Mapping[str, int] = Setting(
        "instances", COUNTS, {}, LIVE, Section.PROCESSES, in_project=True
    ).with_help(
        "Number of instances of a process on this host, such as worker=3", default="from the plan"
    )
    placement: Mapping[str, tuple[str, ...]] = Setting(
        "run_on", HOSTS, {}, LIVE, Section.PROCESSES, request_field="run_on"
    ).with_help(
        "Run a process or job only on these hosts, given as a list of names or member IDs",
        default="all hosts",
    )
    jobs: JobMode = Setting(
        "jobs", one_of(JobMode), JobMode.ONCE, LIVE, Section.PROCESSES
    ).with_help(
        "once: one reachable member runs the scheduled jobs for the group; each-host: every member "
        "runs them"
    )
    warm_up_s: float | None = Setting("warm_up", SECONDS, None, LIVE, Section.START).with_help(
        "Time that the old instance keeps serving requests after the new instance is ready",
        default="10 for a service with domains, otherwise 0",
    )
    wait_for_memory: bool = Setting("wait_for_memory", FLAG, False, LIVE, Section.START).with_help(
        "If there is not enough memory to run the old and new instances side by side, delay the "
        "update instead of causing downtime"
    )
    share_data: bool = Setting("share_data", FLAG, False, RESTART, Section.COMMON).with_help(
        "With --name, allow writes to another service's data directory that the package's "
        "symlinks point to"
    )
    # Fields written by other programs or by a newer version.
    other: Mapping[str, object] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return self.instance or self.ident.name

    @property
    def service_group(self) -> ServiceGroup:
        return ServiceGroup(self.name, self.group)

    @property
    def is_job(self) -> bool:
        return self.schedule is not None or bool(self.run_once)

    @property
    def should_run(self) -> bool:
        return self.desired is DesiredState.UP

    @classmethod
    def parse(cls, text: str, *, thing: str) -> ServiceSpec:
        """Parse a spec file. Raise a FormatError that names any invalid field."""
        table = durations.decode_durations(loads(text, thing=thing))
        if table.keys() >= HABITAT_KEYS:
            # A supervisor wrote this spec. Before Stead 0.6.0, it omitted this value.
            table.setdefault("jobs", JobMode.EACH_HOST.value)
        reader = Fields(table, thing)
        ident = parse_in(thing, Ident.parse, reader.text("ident", ""))
        values = read_settings(SETTINGS, reader)
        if values.get("instance") == ident.name:
            del values["instance"]
        policy_table = {key: table[key] for key in TOP_LEVEL_POLICY_KEYS if key in table}
        policy_table |= reader.subtable("update").table
        return cls(
            ident=ident,
            policy=update_policy.read(policy_table, f"{thing}: update"),
            schedule=schedule.read(table, thing),
            other={key: value for key, value in table.items() if key not in SPEC_KEYS},
            **values,
        ).validate(thing)

    def validate(self, subject: str) -> ServiceSpec:
        """Return the spec if its settings fit together, or raise FormatError."""
        parse_in(subject, ServiceGroup.parse, str(self.service_group))
        if self.aws_role and not self.isolate:
            raise FormatError(
                subject,
                "an AWS role requires isolation, because other services could read its credentials",
                next="pass --isolate (isolate = true in a file), or remove the role with "
                "--aws-role ''",
            )
        return self

    def render(self) -> str:
        """Return TOML that `parse` reads back as an equal spec.

        Spec files on disk use a different format for durations (see durations.py).
        """
        values = self.to_table() | dict(self.other)
        return dumps({key: value for key, value in values.items() if value is not None})

    def to_table(self) -> dict[str, object]:
        """Return the fields of the spec file, with None for those to omit."""
        table: dict[str, object] = {"ident": str(self.ident)}
        for item in fields(self):
            if item.name == "policy":
                policy_table = self.policy.to_table()
                table |= {key: policy_table.pop(key, None) for key in TOP_LEVEL_POLICY_KEYS}
                table["update"] = policy_table or None
            elif item.name == "schedule":
                table |= schedule.to_table(self.schedule)
            elif setting := SETTINGS.get(item.name):
                value = getattr(self, item.name)
                is_written = value != setting.default or setting.key in ALWAYS_WRITTEN_KEYS
                table[setting.key] = setting.type.write(value) if is_written else None
        return table

    def to_status(self) -> dict[str, Any]:
        """Return the settings that `svc status` shows, by field name. Empty ones are omitted."""
        return {
            name: setting.type.write(value)
            for name, setting in SETTINGS.items()
            if setting.in_status and (value := getattr(self, name)) not in (None, "")
        }


SETTINGS: Final = collect_settings(ServiceSpec)
# Habitat's spec files have these keys even if their values are the defaults.
HABITAT_KEYS: Final = {
    "group",
    "channel",
    "topology",
    "update_strategy",
    "update_condition",
    "binds",
    "binding_mode",
    "desired_state",
}
# `jobs` is written too, because Stead 0.5.0 has another default for it.
ALWAYS_WRITTEN_KEYS: Final = HABITAT_KEYS | {"jobs"}
# All keys that this version knows. Any spec yields the same keys, so the ident is a placeholder.
SPEC_KEYS = frozenset(ServiceSpec(ident=Ident("o", "any")).to_table()) | schedule.KEYS
NO_RESTART_FIELDS = frozenset(
    {"policy", "other", *(name for name, setting in SETTINGS.items() if setting.on_change is LIVE)}
)


# Reconciliation.


class ReconcileAction(StrEnum):
    KEEP = "keep"
    START = "start"
    STOP = "stop"
    ADOPT_SPEC = "swap"  # Adopt the new spec and keep the process running.
    REPLACE = "replace"  # Stop the process, then start it with the new spec.


STOPPED_REASON: Final = "stopped by stead svc stop"
UNLOADED_REASON: Final = "unloaded: the spec file was removed"


class ReconcileStep(Struct, frozen=True):
    action: ReconcileAction
    reason: str


def reconcile(
    running: ServiceSpec | None,
    on_disk: ServiceSpec | None,
    declared_binds: Collection[str] | None = None,
    release: Ident | None = None,
) -> ReconcileStep:
    """Return the action that brings a service to its desired state.

    `running` is the spec in use, or None if the service is not loaded. `on_disk` is the desired
    spec. `declared_binds` names the binds of the running release, if known. A change to any other
    bind needs no restart. Nor does an ident that names exactly the running `release`.
    """
    is_up = running is not None and running.should_run
    if on_disk is None:
        if is_up:
            return ReconcileStep(ReconcileAction.STOP, UNLOADED_REASON)
        return ReconcileStep(ReconcileAction.KEEP, "the service is not loaded")
    if not on_disk.should_run:
        return ReconcileStep(
            ReconcileAction.STOP if is_up else ReconcileAction.KEEP, STOPPED_REASON
        )
    if running is None or not is_up:
        return ReconcileStep(ReconcileAction.START, "its desired state is up")
    changed = [
        item.name
        for item in fields(ServiceSpec)
        if item.name != "desired" and getattr(running, item.name) != getattr(on_disk, item.name)
    ]
    if not changed:
        return ReconcileStep(ReconcileAction.KEEP, "the service matches its spec")
    reason = f"the spec changed: {', '.join(changed)}"
    if running.is_job and on_disk.is_job:
        return ReconcileStep(
            ReconcileAction.ADOPT_SPEC, f"{reason}; the change applies to the next run"
        )
    if declared_binds is not None and (
        select_binds(running, declared_binds).binds == select_binds(on_disk, declared_binds).binds
    ):
        changed = [name for name in changed if name != "binds"]
    if on_disk.ident == release:
        changed = [name for name in changed if name != "ident"]
    if NO_RESTART_FIELDS.issuperset(changed):
        return ReconcileStep(ReconcileAction.ADOPT_SPEC, reason)
    return ReconcileStep(ReconcileAction.REPLACE, reason)


class MissingBindError(ConfigError):
    """A release requires a bind that the spec lacks. `next` holds the options that add it."""


def check_binds(spec: ServiceSpec, required: Collection[str]) -> None:
    """Raise ConfigError if a required bind is missing or a bind is given twice."""
    provided = {bind.name for bind in spec.binds}
    if len(provided) != len(spec.binds):
        raise ConfigError(str(spec.ident), "a bind is specified twice")
    if missing := sorted(set(required) - provided):
        # The option replaces all binds, so the existing ones must be repeated.
        binds = [*map(str, spec.binds), *(f"{name}:SERVICE.GROUP" for name in missing)]
        hint = " ".join(f"--bind {bind}" for bind in binds)
        if BACKING_SERVICES.keys() >= set(missing):
            hint += ", or --with-needs to also load the services that it needs"
        cause = f"needs the bind {', '.join(missing)}"
        raise MissingBindError(str(spec.ident), cause, next=hint, missing_binds=missing)


def select_binds(spec: ServiceSpec, declared: Collection[str]) -> ServiceSpec:
    """Return the spec with only the binds that a release declares.

    A spec may also hold binds for other releases. An update or a rollback therefore changes the
    binds in use at the same moment as the release. Every release uses the bind `database_url`.
    """
    binds = tuple(bind for bind in spec.binds if bind.name in declared or bind.name == URL_BIND)
    return spec if binds == spec.binds else replace(spec, binds=binds)


def describe_rejection(spec: ServiceSpec, error: Exception) -> str:
    """Describe why a host rejects a new release, with the remedy if it is not obvious."""
    if isinstance(error, SteadError) and error.error_code == ErrorCode.UNSAVED_DATA:
        return with_next(error)
    if not isinstance(error, MissingBindError):
        return str(error)
    name_option = f" --name {spec.name}" if spec.instance else ""
    return f"{error} (on each host: stead svc load {spec.ident}{name_option} --force {error.next})"
