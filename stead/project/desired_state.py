"""Derive the application's spec and configuration from stead.toml and its package.

`build_spec` returns the spec, and `build_options` the part of it that the project controls. The
project's record keeps that part. When it changes, `merge_spec` applies it to each host's spec, in
which an operator may have changed other settings. The rollout deadlines are not recorded:
`choose_deadlines` derives them for each host.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from math import inf
from typing import Any, Final

from msgspec import structs

from hart.ident import Ident
from hart.runtime.allowed_hosts import ALLOWED_HOSTS_VARIABLES, format_allowed_hosts
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.resource_limits import parse_limits
from hart.version import ident_key
from stead.files.project_file import Project
from stead.files.project_translation import START_ALLOWANCE_S, compute_warm_up_s
from stead.hosts.login import Login
from stead.project.agent_protocol.replies import Package
from stead.project.stored_options import ISOLATE_OPTION, read_options
from stead.project_location import PROJECT_FILE
from steadlib.cli.duration import format_duration
from steadlib.errors import ConflictError, FormatError
from steadlib.messages import from_plain, to_plain
from steadlib.schedules.schedule import read_duration
from supervisor.fleet.core.project_record import Record
from supervisor.model.messages.service import LoadOptions
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.spec.publication import Publication
from supervisor.model.spec.spec import SETTINGS, JobMode, ServiceSpec, Strategy
from supervisor.model.spec.update_policy import DEFAULT_POLICY, Amount, Policy, TrafficCheck

START_ALLOWANCE_MIN_S: Final = 30.0  # An operator's settings may reduce the allowance to this.
ALL_INTERFACES = "0.0.0.0"  # noqa: S104  The proxies of other hosts must be able to connect.
LOOPBACK = "127.0.0.1"
NO_RECORD: Final = Record()
BLANK_SPEC: Final = ServiceSpec(ident=Ident("stead", "application"))
# The project controls these keys even if they have their defaults.
CONTROLLED_KEYS: Final = frozenset(
    {"update_strategy", "min_healthy_time", "max_unavailable", "warm_up", "traffic_check", "jobs"}
)


def build_spec(
    project: Project, record: Record = NO_RECORD, *, isolate: bool = False
) -> ServiceSpec:
    """Return the application's spec. Each host's request adds the release, binds and deadlines."""
    member_ids = {
        Login.parse(host.login).label: host.member_id
        for host in record.hosts.values()
        if not host.departed
    }
    # The port of an application without domains is public.
    sources = project.published_networks or (() if project.domains else ("any",))
    return ServiceSpec(
        ident=Ident(project.name, project.service),
        strategy=Strategy.ROLLING,
        policy=Policy(
            min_healthy_s=project.health_check_period_s,
            max_unavailable=Amount(project.rollout_batch_size or 1),
            traffic_check=project.traffic_check if project.domains else TrafficCheck.OFF,
        ),
        warm_up_s=compute_warm_up_s(project),
        jobs=JobMode(project.jobs or BLANK_SPEC.jobs),
        limits=parse_limits(project.limits, subject=PROJECT_FILE),
        placement={
            name: tuple(member_ids.get(login.label, login.host) for login in logins)
            for name, logins in project.placement.items()
        },
        isolate=isolate,
        publish=tuple(map(Publication.parse, sources)) if isolate else (),
        **project.service_settings,
    )


def validate_spec(project: Project) -> None:
    """Raise FormatError if a host would refuse the application's spec."""
    try:
        # Whether the project is isolated can depend on its hosts.
        options = add_deadlines(build_options(project, isolate=True))
        from_plain(to_plain(options), LoadOptions, thing="a setting").apply_to(BLANK_SPEC)
    except FormatError as error:
        cause = f"{error.thing} {error.cause}"
        raise FormatError(PROJECT_FILE, cause, next="see docs/reference/projects.md") from None


def build_options(
    project: Project,
    record: Record = NO_RECORD,
    *,
    isolate: bool = False,
) -> LoadOptions:
    """Return the settings that the project controls."""
    keys = CONTROLLED_KEYS | {"publish"} if isolate else CONTROLLED_KEYS
    options = LoadOptions.between(BLANK_SPEC, build_spec(project, record, isolate=isolate), keys)
    # Clients with 0.5.0 reload the application unless the record has the spelling of stead.toml.
    policy = {**(options.policy or {}), "min_healthy_time": project.health_check_period}
    limits = [f"{name}={amount}" for name, amount in sorted(project.limits.items())]
    return structs.replace(options, policy=policy, limits=limits or None)


def merge_spec(current: ServiceSpec, old: LoadOptions, new: LoadOptions) -> ServiceSpec:
    """Return a host's spec with the project's old settings removed and its new ones applied."""
    defaults: dict[str, Any] = {"publish": ()} if old.isolate else {}
    for name, setting in SETTINGS.items():
        option = getattr(old, setting.request_field or name, None)
        if option is None or setting.key in CONTROLLED_KEYS:
            continue
        defaults[name] = setting.default
        if isinstance(entries := getattr(current, name), Mapping):
            removed = {text.partition("=")[0] for text in option}
            defaults[name] = {key: value for key, value in entries.items() if key not in removed}
    is_slower = compute_watch_s(new) > compute_watch_s(old)
    if is_slower and (conflict := find_absent_conflict(current, new)):
        raise conflict
    return add_deadlines(new, current.policy, old).apply_to(replace(current, **defaults))


def read_period_s(options: LoadOptions) -> float:
    return read_duration((options.policy or {}).get("min_healthy_time", 0), PROJECT_FILE)


def compute_watch_s(options: LoadOptions) -> float:
    """Return how long a host watches a new instance if the period follows the warm-up."""
    return read_period_s(options) + (options.warm_up_s or 0.0)


def compute_deadline_s(options: LoadOptions) -> float:
    return max(DEFAULT_POLICY.deadline_s, round(START_ALLOWANCE_S + compute_watch_s(options)))


def choose_deadlines(current: Policy, old: LoadOptions, new: LoadOptions) -> dict[str, object]:
    """Return a host's deadlines for the new options, keeping an operator's if they suffice."""

    def choose(current_s: float, factor: int, limit_s: float = inf) -> str:
        old_s, new_s = (min(factor * compute_deadline_s(item), limit_s) for item in (old, new))
        is_custom = current_s not in (old_s, factor * DEFAULT_POLICY.deadline_s)
        is_enough = current_s >= compute_watch_s(new) + START_ALLOWANCE_MIN_S
        return format_duration(current_s if is_custom and is_enough else new_s)

    return {
        # A host refuses a deadline of more than half the time after which it is skipped.
        "deadline": choose(current.deadline_s, 1, (current.absent.after_s or inf) / 2),
        "progress_deadline": choose(current.progress_s, 2),
    }


def add_deadlines(
    new: LoadOptions, current: Policy = DEFAULT_POLICY, old: LoadOptions | None = None
) -> LoadOptions:
    deadlines = choose_deadlines(current, old or new, new)
    return structs.replace(new, policy=(new.policy or {}) | deadlines)


def find_absent_conflict(spec: ServiceSpec, options: LoadOptions) -> FormatError | None:
    """Return an error if an operator's rule for unreachable hosts allows too short a deadline."""
    absent = spec.policy.absent
    if (absent.after_s or inf) / 2 >= compute_watch_s(options) + START_ALLOWANCE_MIN_S:
        return None
    needed = structs.replace(absent, after_s=2 * compute_deadline_s(options))
    return FormatError(
        f"{PROJECT_FILE}: healthy-for",
        f"does not fit into the deadline that --absent '{absent}' allows",
        next=f"shorten it, or run on each host: stead svc load {spec.ident} --name {spec.name} "
        f"--force --absent '{needed}'",
    )


def choose_isolation(project: Project, record: Record, rows: Sequence[ServiceRow]) -> bool | None:
    """Return whether to isolate the project, or None if it is new and has no setting.

    Only the setting converts a deployed project. `rows` has the application's status on each host.
    """
    if project.isolate is not None or not (record.options or rows):
        return project.isolate
    return ISOLATE_OPTION in record.options or (bool(rows) and all(row.is_isolated for row in rows))


def keep_published(old: LoadOptions, new: LoadOptions) -> LoadOptions:
    """Return the new options, but with the ports still open to the sources in the old ones."""
    if not new.isolate or set(old.publish or ()) <= {"", *new.publish}:
        return new
    sources = dict.fromkeys(filter(None, (*new.publish, *(old.publish or ()))))
    return structs.replace(new, publish=list(sources) or [""])


def repeats_jobs(record: Record, job_names: Iterable[str]) -> bool:
    """Return whether the deployed options run any of these jobs on several hosts."""
    options = read_options(record.options)
    if not record.options or options.jobs == JobMode.ONCE:
        return False
    host_count = sum(not member.departed for member in record.hosts.values())
    placement = options.apply_to(BLANK_SPEC).placement
    host_counts = (len(placement.get(name, ())) or host_count for name in job_names)
    return any(count > 1 for count in host_counts)


def build_server_options(project: Project, name: str, *, isolate: bool) -> LoadOptions:
    """Return the options of a backing service, which the application may use without a bind."""
    return LoadOptions(name=name, isolate=isolate, publish=[project.group] if isolate else None)


def can_overlap(old_package: Package, new_package: Package | None) -> bool:
    """Return whether an update warms up a new instance alongside the old one.

    `new_package` is None if only the configuration changes.
    """
    if new_package is None:
        return not old_package.reconfigures
    is_older = ident_key(Ident.parse(new_package.ident)) < ident_key(Ident.parse(old_package.ident))
    return new_package.overlap and new_package.user == old_package.user and not is_older


def choose_rollout_options(project: Project, overlaps: Sequence[bool]) -> dict[str, object]:
    """Choose the batch size and the health-check period for a rollout.

    `overlaps` indicates, for each host, whether the old instance keeps serving while the new one
    starts. If that is true everywhere, no host becomes unavailable, so all hosts are updated at
    once.

    Each host then counts its actual warm-up time toward the health-check period.
    """
    if not overlaps or not all(overlaps):
        return {}
    batch_size = str(project.rollout_batch_size or len(overlaps))
    return {
        "max_unavailable": batch_size,
        "min_healthy_time": f"{project.health_check_period_s:.3f}s",
        "count_warm_up": True,
    }


def list_needed_services(project: Project, package: Package) -> list[str]:
    """Return the kinds of backing service that the application needs."""
    return sorted({*package.binds, project.database} & BACKING_SERVICES.keys())


def needs_database_url(project: Project, package: Package) -> bool:
    """Return whether the application needs DATABASE_URL because its plan lacks the bind."""
    return bool(project.database) and project.database not in package.binds


def choose_binds(project: Project, package: Package, current_binds: Sequence[str]) -> list[str]:
    """Return the binds with which to load a release.

    Existing binds, including those set by an operator, take precedence over the project's own
    backing services.
    """
    default_binds = {kind: f"{kind}:{project.service}-{kind}.default" for kind in BACKING_SERVICES}
    available = default_binds | {bind.partition(":")[0]: bind for bind in current_binds}
    return sorted(available[name] for name in package.binds if name in available)


def find_restart_reason(
    binds_per_host: Sequence[Sequence[str]],
    desired_binds: Sequence[str],
    config_changes: Mapping[str, object],
) -> str:
    """Return why a change needs a full restart, or "" if a rollout can apply it.

    `binds_per_host` lists the current binds on each host. A release only runs with the binds that
    it declares, and two instances can only share a port if they listen on the same address.
    """
    if any(sorted(host_binds) != sorted(desired_binds) for host_binds in binds_per_host):
        return "its backing services have changed"
    if binds_per_host and "host" in config_changes:
        return f"its listen address changes to {config_changes['host']}"
    return ""


def build_config_changes(
    project: Project, package: Package, applied: Mapping[str, Any], taken_ports: Collection[int]
) -> dict[str, Any]:
    """Return the changes to merge into the applied configuration.

    `taken_ports` holds the ports that the application cannot use. It is empty if the application is
    already running.
    """
    changes: dict[str, Any] = {}
    old_domains = applied.get("web", {}).get("domains", [])
    if project.domains and not package.exports:
        raise ConflictError(
            project.service,
            "has domains, but its plan does not export a port",
            next="add the port to [exports] in the plan",
        )
    if list(project.domains) != old_domains:
        changes["web"] = {"domains": list(project.domains)}
    port = applied.get("port", package.defaults.get("port"))
    if isinstance(port, int) and port in taken_ports:
        changes["port"] = next(
            candidate for candidate in range(max(port, 8000), 65536) if candidate not in taken_ports
        )
    is_running = not taken_ports
    if new_address := _choose_new_listen_address(project, package, applied, is_running=is_running):
        changes["host"] = new_address
    for name in set(ALLOWED_HOSTS_VARIABLES) & set(package.variables):
        current_value = applied.get("env", {}).get(name)
        is_set_by_user = current_value not in (None, format_allowed_hosts(old_domains))
        if (
            not is_set_by_user
            and project.domains
            and current_value != format_allowed_hosts(project.domains)
        ):
            changes.setdefault("env", {})[name] = format_allowed_hosts(project.domains)
    return changes


def _choose_new_listen_address(
    project: Project, package: Package, applied: Mapping[str, Any], *, is_running: bool
) -> str:
    """Return the new value of the `host` setting, or "" if it stays the same.

    An application needs only the loopback address if its single host also runs the reverse proxy.
    """
    is_behind_local_proxy = bool(project.domains) and len(project.hosts) == 1
    current_address = applied.get("host", ALL_INTERFACES)
    # Do not restart a running application just to narrow its listen address.
    if is_behind_local_proxy and (not is_running or current_address == LOOPBACK):
        address = LOOPBACK
    else:
        address = ALL_INTERFACES
    if package.defaults.get("host") != ALL_INTERFACES:
        return ""
    # Only switch between these two addresses. Any other address was chosen by the user.
    return address if {current_address, address} == {ALL_INTERFACES, LOOPBACK} else ""
