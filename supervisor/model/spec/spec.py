"""The service spec, a TOML file that describes the desired state of a service.

A spec names the package by its ident (`origin/name`, optionally with a version and release), the
depot and channel that supply updates, and the binds, which are dependencies on service groups.
The directory of spec files is the host's desired state. Missing fields take their defaults, and
unknown fields are preserved. `reconcile` compares two specs and returns the action to take.

This module performs no I/O.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, fields, replace
from enum import StrEnum
from typing import Final

from msgspec import Struct

from hart.ident import NAME, Ident
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.hook_timeouts import parse_timeouts
from hart.runtime.processes import parse_instances
from hart.runtime.resource_limits import parse_limits
from hart.toml import dumps, loads
from steadlib.errors import ConfigError, ErrorCode, FormatError, SteadError, with_next
from steadlib.fields import Fields
from steadlib.schedules import schedule
from steadlib.schedules.schedule import Schedule
from supervisor.model.spec import durations, update_policy
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.model.spec.publication import Publication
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


# Older versions reject these keys in the [update] table, but ignore them at the top level.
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
                next="for example --bind redis:redis.default",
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


def validate_aws_role(role: str, *, isolate: bool, subject: str) -> str:
    """Return the ARN of a service's role, or "" for none. Raise FormatError if it is unusable."""
    if role and not ROLE_ARN.fullmatch(role):
        raise FormatError(
            subject,
            f"the AWS role {role!r} is not the ARN of an IAM role",
            next="use an ARN such as arn:aws:iam::123456789012:role/web",
        )
    if role and not isolate:
        raise FormatError(
            subject,
            "an AWS role requires isolation, because other services could read its credentials",
            next="pass --isolate (isolate = true in a file), or remove the role with --aws-role ''",
        )
    return role


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceSpec:
    """The desired state of one service. Durations are in seconds.

    `instance` is the service's name if it differs from the package's name, which allows several
    services on a host to run the same package. `after` and `requires_ready` refer to services on
    this host (see lifecycle/order.py).

    The service is a job if it has a `schedule` or if `run_once` holds the ID of its single run (see
    lifecycle/job_runs.py).
    """

    ident: Ident
    instance: str | None = None
    group: str = "default"
    url: str | None = None  # The URL of the depot.
    channel: str = DEFAULT_CHANNEL
    topology: Topology = Topology.STANDALONE
    strategy: Strategy = Strategy.NONE
    condition: Condition = Condition.LATEST
    policy: Policy = DEFAULT_POLICY
    binds: tuple[Bind, ...] = ()
    binding_mode: BindingMode = BindingMode.STRICT
    # These are in addition to the package's load balancer hooks.
    load_balancers: tuple[LoadBalancer, ...] = ()
    config_from: str | None = None  # A directory whose templates replace those of the package.
    after: tuple[str, ...] = ()
    requires_ready: tuple[str, ...] = ()
    schedule: Schedule | None = None
    run_once: str = ""
    bundle: str = ""  # The ident of the bundle from which the service was loaded.
    run_timeout_s: float | None = None
    desired: DesiredState = DesiredState.UP
    shutdown_timeout_s: float | None = None
    # How long the process keeps running after the other hosts are told that it no longer serves.
    # None uses the package's setting, or else the time that this news needs to reach all hosts.
    drain_s: float | None = None
    health_check_interval_s: float | None = None
    # The number of consecutive failed health checks before a restart. 0 means never, and None uses
    # the package's setting.
    restart_after: int | None = None
    # Overrides for the package's hook timeouts (see hart/runtime/hook_timeouts.py).
    hook_timeouts: Mapping[str, float] = field(default_factory=dict)
    # Overrides for the package's limits (see hart/runtime/resource_limits.py).
    limits: Mapping[str, float] = field(default_factory=dict)
    new_privileges: bool | None = None  # None uses the package's setting.
    # Whether the service has its own user, a private view of the host and closed ports.
    isolate: bool = False
    # The additional sources that may connect to the ports of an isolated service.
    publish: tuple[Publication, ...] = ()
    aws_role: str = ""  # The ARN of the IAM role whose credentials the service receives.
    # Overrides for the instance counts of the package's additional processes.
    instances: Mapping[str, int] = field(default_factory=dict)
    # The names or member IDs of the only hosts that run an additional process, by process.
    placement: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    jobs: JobMode = JobMode.EACH_HOST
    # How long a new instance must be ready before it receives requests. None means WARM_UP_S if
    # the service has domains.
    warm_up_s: float | None = None
    # Whether an update waits until there is memory for two instances, instead of stopping the old
    # one first.
    wait_for_memory: bool = False
    # Whether the service may write to another service's data through its package's symlinks.
    share_data: bool = False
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
        reader = Fields(table, thing)
        try:
            ident = Ident.parse(reader.text("ident", ""))
            binds = tuple(sorted(Bind.parse(text) for text in reader.texts("binds", [])))
            load_balancers = tuple(
                sorted(LoadBalancer.parse(text) for text in reader.texts("load_balancers", []))
            )
            publish = tuple(sorted(set(map(Publication.parse, reader.texts("publish", [])))))
            name = validate_service_name(reader.text("name", ident.name))
            group = ServiceGroup.parse(f"{name}.{reader.text('group', 'default')}").group
            after = tuple(sorted(map(validate_service_name, reader.texts("after", []))))
            requires_ready = tuple(
                sorted(map(validate_service_name, reader.texts("requires_ready", [])))
            )
        except FormatError as error:
            raise FormatError(thing, f"{error.thing} {error.cause}", next=error.next) from None
        policy_table = {key: table[key] for key in TOP_LEVEL_POLICY_KEYS if key in table}
        policy_table |= reader.subtable("update").table
        return cls(
            ident=ident,
            instance=name if name != ident.name else None,
            group=group,
            url=reader.text("bldr_url", "") or None,
            channel=reader.text("channel", "stable"),
            topology=reader.choice("topology", Topology, Topology.STANDALONE),
            strategy=reader.choice("update_strategy", Strategy, Strategy.NONE),
            condition=reader.choice("update_condition", Condition, Condition.LATEST),
            policy=update_policy.read(policy_table, f"{thing}: update"),
            binds=binds,
            load_balancers=load_balancers,
            binding_mode=reader.choice("binding_mode", BindingMode, BindingMode.STRICT),
            config_from=reader.text("config_from", "") or None,
            after=after,
            requires_ready=requires_ready,
            schedule=schedule.read(table, thing),
            run_once=reader.text("run_once", ""),
            run_timeout_s=reader.seconds("run_timeout", None),
            bundle=parse_bundle_name(reader.text("bundle", "")),
            desired=reader.choice("desired_state", DesiredState, DesiredState.UP),
            shutdown_timeout_s=reader.seconds("shutdown_timeout", None),
            drain_s=reader.seconds("drain", None),
            health_check_interval_s=reader.seconds("health_check_interval", None),
            restart_after=reader.integer("restart_after", None, maximum=RESTART_AFTER_MAX - 1),
            hook_timeouts=parse_timeouts(table.get("hook_timeouts", {}), subject=thing),
            limits=parse_limits(table.get("limits", {}), subject=thing),
            new_privileges=reader.flag("new_privileges", None),
            isolate=reader.flag("isolate", False),
            publish=publish,
            aws_role=validate_aws_role(
                reader.text("aws_role", ""), isolate=reader.flag("isolate", False), subject=thing
            ),
            instances=parse_instances(table.get("instances", {}), subject=thing),
            placement={
                name: tuple(reader.subtable("run_on").texts(name, []))
                for name in reader.subtable("run_on").table
            },
            jobs=reader.choice("jobs", JobMode, JobMode.EACH_HOST),
            warm_up_s=reader.seconds("warm_up", None),
            wait_for_memory=reader.flag("wait_for_memory", False),
            share_data=reader.flag("share_data", False),
            other={key: value for key, value in table.items() if key not in SPEC_KEYS},
        )

    def render(self) -> str:
        """Return TOML that `parse` reads back as an equal spec.

        Spec files on disk use a different format for durations (see durations.py).
        """
        values = self.to_table() | dict(self.other)
        return dumps({key: value for key, value in values.items() if value is not None})

    def to_table(self) -> dict[str, object]:
        """Return the fields of the spec file, with None for those to omit."""
        policy_table = self.policy.to_table()
        return {
            "ident": str(self.ident),
            "name": self.instance,
            "group": self.group,
            "bldr_url": self.url,
            "channel": self.channel,
            "topology": str(self.topology),
            "update_strategy": str(self.strategy),
            "update_condition": str(self.condition),
            **{key: policy_table.pop(key, None) for key in TOP_LEVEL_POLICY_KEYS},
            "update": policy_table or None,
            "binds": [str(bind) for bind in self.binds],
            "binding_mode": str(self.binding_mode),
            "load_balancers": [str(balancer) for balancer in self.load_balancers] or None,
            "config_from": self.config_from,
            "after": list(self.after) or None,
            "requires_ready": list(self.requires_ready) or None,
            **schedule.to_table(self.schedule),
            "run_once": self.run_once or None,
            "run_timeout": self.run_timeout_s,
            "bundle": self.bundle or None,
            "desired_state": str(self.desired),
            "shutdown_timeout": self.shutdown_timeout_s,
            "drain": self.drain_s,
            "health_check_interval": self.health_check_interval_s,
            "restart_after": self.restart_after,
            "hook_timeouts": dict(self.hook_timeouts) or None,
            "limits": dict(self.limits) or None,
            "new_privileges": self.new_privileges,
            "isolate": self.isolate or None,
            "publish": [str(publication) for publication in self.publish] or None,
            "aws_role": self.aws_role or None,
            "instances": dict(self.instances) or None,
            "run_on": {name: list(hosts) for name, hosts in self.placement.items()} or None,
            "jobs": str(self.jobs) if self.jobs is JobMode.ONCE else None,
            "warm_up": self.warm_up_s,
            "wait_for_memory": self.wait_for_memory or None,
            "share_data": self.share_data or None,
        }


# All keys that this version knows. Any spec yields the same keys, so the ident is a placeholder.
SPEC_KEYS = frozenset(ServiceSpec(ident=Ident("o", "any")).to_table()) | schedule.KEYS
# Changing these fields needs no restart, because they affect only updates, shutdown or the next
# start.
NO_RESTART_FIELDS = frozenset(
    {
        "url",
        "channel",
        "strategy",
        "condition",
        "policy",
        "shutdown_timeout_s",
        "drain_s",
        "load_balancers",
        "publish",
        "restart_after",
        "hook_timeouts",
        "instances",
        "placement",
        "jobs",
        "after",
        "requires_ready",
        "bundle",
        "warm_up_s",
        "wait_for_memory",
        "share_data",
        "other",
    }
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
) -> ReconcileStep:
    """Return the action that brings a service to its desired state.

    `running` is the spec in use, or None if the service is not loaded. `on_disk` is the desired
    spec. `declared_binds` names the binds of the running release, if known. A change to any other
    bind needs no restart.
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
        raise MissingBindError(str(spec.ident), f"needs the bind {', '.join(missing)}", next=hint)


def select_binds(spec: ServiceSpec, declared: Collection[str]) -> ServiceSpec:
    """Return the spec with only the binds that a release declares.

    A spec may also hold binds for other releases. An update or a rollback therefore changes the
    binds in use at the same moment as the release.
    """
    binds = tuple(bind for bind in spec.binds if bind.name in declared)
    return spec if binds == spec.binds else replace(spec, binds=binds)


def describe_rejection(spec: ServiceSpec, error: Exception) -> str:
    """Describe why a host rejects a new release, with the remedy if it is not obvious."""
    if isinstance(error, SteadError) and error.error_code == ErrorCode.UNSAVED_DATA:
        return with_next(error)
    if not isinstance(error, MissingBindError):
        return str(error)
    name_option = f" --name {spec.name}" if spec.instance else ""
    return f"{error} (on each host: stead svc load {spec.ident}{name_option} --force {error.next})"
