"""Translate one environment of `stead.toml` into the fleet file that it stands for.

    name = "shop"                     [service.shop]
    hosts = ["web1", "web2"]          plan = "."
    domains = ["shop.example"]        roles = ["web"]
                                      domains = ["shop.example"]
                                      binds = ["postgresql:shop-postgresql.default"]

The application runs on all hosts. Each server that it needs, such as `shop-postgresql`, runs on the
*data host*. The result has no [config] table, so the variables of `stead set` stay in the ring.
Its *owner* is the project's environment, so applying it changes nothing else in the ring.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from msgspec import Struct

from hart.runtime.database_url import URL_BIND
from stead.environments import PRODUCTION
from stead.files.fleet_file import FleetFile, parse_fleet_file
from stead.files.project_file import SERVICE_SETTINGS, Project
from stead.hosts.login import Login
from stead.hosts.site_settings import DEFAULT_AUTHORITY
from stead.project_location import PROJECT_FILE
from steadlib.cli.duration import format_duration
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from supervisor.model.spec.publication import ANY_SOURCE
from supervisor.model.spec.spec import Strategy
from supervisor.model.spec.update_policy import DEFAULT_POLICY, TrafficCheck

WEB_ROLE: Final = "web"
# Each server has its own role, so that one of them can get standbys in a fleet.
SERVER_ROLES: Final = {"postgresql": "db"}
# The part of `healthy-for` that is spent warming up. A failure then affects no requests.
WARM_UP_FRACTION: Final = 0.7
START_ALLOWANCE_S: Final = 120.0  # The part of a rollout's deadline for hooks and the start.


class Circumstances(Struct, frozen=True, kw_only=True):
    """What the ring and the application's plan add to the file.

    Attributes:
        ring: The name of the hosts' ring, or "" if it is not known yet.
        binds: The kinds of server that the plan binds, such as `postgresql`.
        data_host: The host that has the servers' data. Without one, the first host gets them.
        is_isolated: Whether the services are isolated, by the file or by default.
        outside_binds: The groups outside the project that the application binds, by bind.
    """

    ring: str = ""
    binds: tuple[str, ...] = ()
    data_host: Login | None = None
    is_isolated: bool = False
    outside_binds: dict[str, str] = {}


def name_owner(project: Project) -> str:
    is_production = project.environment == PRODUCTION
    return project.name if is_production else f"{project.name}.{project.environment}"


def name_server(project: Project, kind: str) -> str:
    return f"{project.service}-{kind}"


def get_server_role(kind: str) -> str:
    return SERVER_ROLES.get(kind, kind)


def translate(project: Project, directory: Path, circumstances: Circumstances) -> FleetFile:
    """Return the fleet file, or raise an InputError."""
    kinds = sorted({*circumstances.binds, project.database} - {""})
    services = {
        name_server(project, kind): _build_server(project, kind, circumstances) for kind in kinds
    }
    services[project.service] = _build_application(project, circumstances)
    data_host = circumstances.data_host or project.hosts[0]
    server_roles = list(map(get_server_role, kinds))
    document = {
        "fleet": _build_settings(project, circumstances),
        "hosts": {
            login.to_entry(): [WEB_ROLE, *(server_roles if login == data_host else ())]
            for login in project.hosts
        },
        "service": services,
    }
    fleet = parse_fleet_file(document, str(directory / PROJECT_FILE), owner=name_owner(project))
    return fleet.as_translation(PROJECT_FILE, project.environment)


def _without_unset(table: dict[str, Any]) -> dict[str, Any]:
    """Leave out what the project does not state. False and 0 are statements."""
    return {key: value for key, value in table.items() if value not in (None, "", [], {})}


def _build_settings(project: Project, circumstances: Circumstances) -> dict[str, Any]:
    labels = {login.label for login in project.hosts}
    has_own_authority = project.certificate_authority != DEFAULT_AUTHORITY
    settings = _without_unset(
        {
            "name": circumstances.ring,
            "origin": project.name,
            "builder": str(project.builder or ""),
            "isolate": project.isolate,
            "private-network": project.private_network,
            "certificates": project.certificate_authority if has_own_authority else None,
            "certificates-trust": project.trusted_ca_file,
            "check-from-outside": project.checks_from_outside,
            "addresses": {key: ip for key, ip in project.addresses.items() if key in labels},
            "backup-to": project.backup_location or DEFAULT_LOCATION,
            "backup-copy-role": WEB_ROLE,
            "backup-at": project.backup_schedule,
        }
    )
    # An empty list is a statement for these two: it unlocks the ring, or trusts no proxy.
    if project.operators is not None:
        settings["operators"] = list(project.operator_lines)
    if project.trusted_proxies is not None:
        settings["trusted-proxies"] = list(project.trusted_proxies)
    return settings


def _build_server(project: Project, kind: str, circumstances: Circumstances) -> dict[str, Any]:
    plan = project.postgresql.plan_name if kind == "postgresql" else kind
    table = {"plan": plan, "roles": [get_server_role(kind)]}
    if circumstances.is_isolated and kind == project.database:
        # During a conversion, the application runs without the bind that would admit it.
        table["publish"] = [str(project.group)]
    return table


def _build_application(project: Project, circumstances: Circumstances) -> dict[str, Any]:
    # The port of an application without domains is public.
    sources = project.published_networks or (() if project.domains else (ANY_SOURCE,))
    traffic_check = project.traffic_check if project.domains else TrafficCheck.OFF
    service_settings = {
        SERVICE_SETTINGS[name].key: SERVICE_SETTINGS[name].type.write(value)
        for name, value in project.service_settings.items()
    }
    # A role needs isolation, which is known to be the default only once the ring has been asked.
    needs_isolation = bool(project.service_settings.get("aws_role")) and project.isolate is None
    return _without_unset(
        {
            "plan": ".",
            "roles": [WEB_ROLE],
            "binds": _list_binds(project, circumstances),
            "domains": list(project.domains),
            "canonical-domain": project.canonical_domain,
            "allow-from": list(project.allowed_networks),
            "password": project.requires_password,
            "check-home-page": project.checks_home_page,
            "separate-data": project.allows_separate_data and not project.has_disposable_data,
            "disposable-data": project.has_disposable_data,
            "isolate": True if needs_isolation else None,
            "publish": list(sources) if circumstances.is_isolated else None,
            "limits": dict(project.limits),
            "jobs": str(project.jobs),
            "run_on": {
                process: [login.to_entry() for login in logins]
                for process, logins in project.placement.items()
                if logins
            },
            "update_strategy": Strategy.ROLLING.value,
            "traffic_check": traffic_check.value,
            "warm_up": compute_warm_up_s(project),
            "update": _build_policy(project),
            **service_settings,
        }
    )


def _list_binds(project: Project, circumstances: Circumstances) -> list[str]:
    kinds = {kind: kind for kind in circumstances.binds}  # By the name of the bind.
    if project.database and project.database not in {*kinds, *circumstances.outside_binds}:
        kinds[URL_BIND] = project.database
    groups = {name: f"{name_server(project, kind)}.default" for name, kind in kinds.items()}
    return [f"{name}:{group}" for name, group in (groups | circumstances.outside_binds).items()]


def _build_policy(project: Project) -> dict[str, Any]:
    watch_s = project.health_check_period_s + compute_warm_up_s(project)
    deadline_s = max(DEFAULT_POLICY.deadline_s, round(START_ALLOWANCE_S + watch_s))
    return _without_unset(
        {
            "min_healthy_time": project.health_check_period,
            "count_warm_up": True,
            "max_unavailable": project.rollout_batch_size,
            "deadline": format_duration(deadline_s),
            "progress_deadline": format_duration(2 * deadline_s),
        }
    )


def compute_warm_up_s(project: Project) -> float:
    return round(WARM_UP_FRACTION * project.health_check_period_s, 3) if project.domains else 0.0
