"""Derive a service's load options and configuration from stead.toml and its package.

Load options are the options of `stead svc load`, with which a host starts to run a service. A bind
is a named dependency on another service, such as a database, and has the form `NAME:GROUP`. During
the warm-up, a new instance runs but receives no requests yet.
This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

from hart.ident import Ident
from hart.runtime.backing_services import BACKING_SERVICES
from hart.version import ident_key
from stead.project.agent_protocol.replies import Package
from stead.project.configuration.project_file import PROJECT_FILE, Login, Project
from steadlib.errors import ConflictError
from steadlib.schedules.schedule import read_duration
from supervisor.features.projects.record import Record
from supervisor.model.messages.service import LoadOptions
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.spec.spec import JobMode
from supervisor.model.spec.update_policy import DEFAULT_POLICY, TrafficCheck

# Django responds with 400 for any domain that these variables do not list.
ALLOWED_HOSTS_VARIABLES: Final = ("ALLOWED_HOSTS", "DJANGO_ALLOWED_HOSTS")
# The fraction of the health-check period spent warming up. A failure during the warm-up affects no
# requests.
WARM_UP_FRACTION: Final = 0.7
# The part of a rollout's deadline that is reserved for hooks and instance startup.
START_ALLOWANCE_S: Final = 120.0
ALL_INTERFACES = "0.0.0.0"  # noqa: S104  The proxies of other hosts must be able to connect.
LOOPBACK = "127.0.0.1"
NO_RECORD: Final = Record()
NEWER_OPTIONS: Final = ("--traffic-check=", "--jobs=", "--run-on=")
ISOLATE_OPTION: Final = "--isolate=true"
ROLE_PREFIX: Final = "--aws-role="  # Without an ARN, the option removes the role.
PUBLISH_PREFIX: Final = "--publish="  # Without a source, the option publishes nothing.


def build_load_options(
    project: Project, record: Record = NO_RECORD, *, isolate: bool = False
) -> tuple[str, ...]:
    """Return the `svc load` options in the form in which the hosts store them."""
    member_ids = {
        Login.parse(host.login).label: host.member_id
        for host in record.hosts.values()
        if not host.departed
    }
    placement = {
        name: ",".join(member_ids.get(login.label, login.host) for login in logins)
        for name, logins in project.placement.items()
    }
    return (
        "--strategy=rolling",
        f"--min-healthy-time={project.health_check_period}",
        f"--max-unavailable={project.rollout_batch_size or 1}",
        format_warm_up_option(project),
        f"--traffic-check={project.traffic_check if project.domains else TrafficCheck.OFF}",
        f"--jobs={project.jobs or choose_default_jobs(record)}",
        *(f"--limit={name}={value}" for name, value in sorted(project.limits.items())),
        *(f"--instances={name}={count}" for name, count in sorted(project.instances.items())),
        *(f"--run-on={name}={hosts}" for name, hosts in sorted(placement.items())),
        *(list_isolation_options(project) if isolate else ()),
    )


def choose_isolation(project: Project, record: Record, rows: Sequence[ServiceRow]) -> bool | None:
    """Return whether to isolate the project, or None if it is new and has no setting.

    Only the setting converts a deployed project. `rows` has the application's status on each host.
    """
    if project.isolate is not None or not (record.options or rows):
        return project.isolate
    return ISOLATE_OPTION in record.options or (bool(rows) and all(row.is_isolated for row in rows))


def list_isolation_options(project: Project) -> list[str]:
    """Return the options of an isolated application, whose port is public if it has no domains."""
    sources = project.published_networks or ([""] if project.domains else ["any"])
    options = [ISOLATE_OPTION, *(PUBLISH_PREFIX + source for source in sources)]
    if project.aws_role:
        options.append(ROLE_PREFIX + project.aws_role)
    return options


def keep_published(old_options: Sequence[str], new_options: Sequence[str]) -> tuple[str, ...]:
    """Return the new options, but with the ports still open to the sources in the old ones."""
    sources = [option for option in old_options if option.startswith(PUBLISH_PREFIX)]
    if ISOLATE_OPTION not in new_options or set(sources) <= {PUBLISH_PREFIX, *new_options}:
        return tuple(new_options)
    options = dict.fromkeys((*new_options, *sources))
    return tuple(option for option in options if option != PUBLISH_PREFIX)


def build_server_options(project: Project, name: str, *, isolate: bool) -> LoadOptions:
    """Return the options of a backing service, which the application may use without a bind."""
    return LoadOptions(name=name, isolate=isolate, publish=[project.group] if isolate else None)


def omit_newer_options(options: Sequence[str]) -> tuple[str, ...]:
    """Return the load options without those that hosts with an older version of Stead reject."""
    return tuple(option for option in options if not option.startswith(NEWER_OPTIONS))


def format_warm_up_option(project: Project) -> str:
    return f"--warm-up={compute_warm_up_s(project):g}"


def choose_default_jobs(record: Record) -> str:
    """Return how jobs run if stead.toml does not say.

    An older version of Stead ran them on each host, which a project with several hosts may rely on.
    """
    has_run_on_each_host = bool(record.options) and len(record.hosts) > 1
    return record.default_jobs or (JobMode.EACH_HOST if has_run_on_each_host else JobMode.ONCE)


def read_load_options(stored: Sequence[str]) -> LoadOptions:
    """Parse stored options. If a single-valued option is repeated, the last value wins."""
    pairs: list[tuple[str, str]] = []
    for option in stored:
        option_name, _, option_value = option.removeprefix("--").partition("=")
        pairs.append((option_name, option_value))
    last_values = dict(pairs)
    policy: dict[str, object] = {
        name.replace("-", "_"): last_values[name]
        for name in ("min-healthy-time", "max-unavailable", "traffic-check")
        if name in last_values
    }
    return LoadOptions(
        name=last_values.get("name"),
        strategy=last_values.get("strategy"),
        policy=policy or None,
        warm_up_s=float(last_values["warm-up"]) if "warm-up" in last_values else None,
        binds=[value for name, value in pairs if name == "bind"] or None,
        limits=[value for name, value in pairs if name == "limit"] or None,
        instances=[value for name, value in pairs if name == "instances"] or None,
        run_on=[value for name, value in pairs if name == "run-on"] or None,
        jobs=last_values.get("jobs"),
        isolate=last_values["isolate"] == "true" if "isolate" in last_values else None,
        publish=[value for name, value in pairs if name == "publish"] or None,
        aws_role=last_values.get("aws-role"),
    )


def compute_warm_up_s(project: Project) -> float:
    return (
        round(WARM_UP_FRACTION * read_duration(project.health_check_period, PROJECT_FILE), 3)
        if project.domains
        else 0.0
    )


def can_overlap(old_package: Package, new_package: Package | None) -> bool:
    """Return whether an update warms up a new instance alongside the old one.

    `new_package` is None if only the configuration changes.
    """
    if new_package is None:
        return not old_package.reconfigures
    is_older = ident_key(Ident.parse(new_package.ident)) < ident_key(Ident.parse(old_package.ident))
    return new_package.overlap and new_package.user == old_package.user and not is_older


def choose_rollout_options(
    project: Project, overlaps: Sequence[bool], *, can_count_warm_up: bool = True
) -> dict[str, object]:
    """Choose the batch size and the health-check period for a rollout.

    `overlaps` indicates, for each host, whether the old instance keeps serving while the new one
    starts. If that is true everywhere, no host becomes unavailable, so all hosts are updated at
    once.

    Each host then counts its actual warm-up time toward the health-check period. Older versions of
    Stead cannot do this, so they run the period after the warm-up, as far as the rollout's deadline
    allows.
    """
    if not overlaps or not all(overlaps):
        return {}
    batch_size = str(project.rollout_batch_size or len(overlaps))
    period_s = read_duration(project.health_check_period, PROJECT_FILE)
    if can_count_warm_up:
        return {
            "max_unavailable": batch_size,
            "min_healthy_time": f"{period_s:.3f}s",
            "count_warm_up": True,
        }
    budget_s = max(period_s, DEFAULT_POLICY.deadline_s - START_ALLOWANCE_S)
    available_s = budget_s - compute_warm_up_s(project)
    return {"max_unavailable": batch_size, "min_healthy_time": f"{min(period_s, available_s):.3f}s"}


def build_reload_options(old_options: Sequence[str], new_options: Sequence[str]) -> list[str]:
    """Return the `svc load --force` options that replace the old options with the new ones.

    That command keeps any option it is not given, so removed limits and instance counts are passed
    with an empty value to restore the plan's defaults.
    """
    resets = []
    for option in old_options:
        if option.startswith(ROLE_PREFIX):  # The name of a role can contain `=`.
            resets.append(ROLE_PREFIX)
        elif option.count("=") == 2:  # `--limit=memory=1G` is reset by `--limit=memory=`.
            resets.append(option.rpartition("=")[0] + "=")
    if ISOLATE_OPTION in old_options and ISOLATE_OPTION not in new_options:
        resets += ["--isolate=false", PUBLISH_PREFIX]
    return [
        *new_options,
        *(reset for reset in resets if not any(option.startswith(reset) for option in new_options)),
    ]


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


def format_allowed_hosts(domains: Sequence[str]) -> str:
    """Format domains for Django's ALLOWED_HOSTS, where `*.example.org` is `.example.org`."""
    patterns = [domain.removeprefix("*") or "*" for domain in domains]
    return ",".join([*patterns, "localhost", LOOPBACK])
