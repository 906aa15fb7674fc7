"""Turn the exported services of a project into the fleet file that continues it.

export.py describes what runs, so that applying it changes nothing. This module then restores the
intent: the application is built from its directory, has `domains`, and shares each password with
its server.

A *project* is a single application that `stead up` runs. Its service `shop` has servers with
names like `shop-postgresql`. The `document` is the exported file's TOML, which these functions edit
in place.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from hart.runtime.allowed_hosts import ALLOWED_HOSTS_VARIABLES, format_allowed_hosts
from hart.runtime.backing_services import BACKING_SERVICES
from hart.toml import loads
from stead.environments import PRODUCTION
from stead.files.fleet_file import FleetFile
from stead.files.project_file import Project, parse
from stead.files.project_translation import name_owner
from stead.files.sites import TRAFFIC_KEY
from stead.hosts.site_settings import DEFAULT_AUTHORITY
from stead.missing_lines import refuse_missing_lines
from stead.plan.implied.site_restrictions import build_password_line
from stead.project_location import PROJECT_FILE
from steadlib.errors import InputError
from steadlib.fields import Fields
from steadlib.files import read_text
from steadlib.limits import TOML_MAX
from supervisor.fleet.core.group_comparison import without_keys
from supervisor.model.groups.web_table import WEB_KEY
from supervisor.model.reverse_proxy import PROXY_GROUP, PROXY_PACKAGE, WEB_SERVER
from supervisor.model.site_access import PASSWORD_KEY, get_rules
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.spec.update_policy import TrafficCheck

Document = dict[str, Any]


def adapt_document(document: Document, project: Project, settings: Mapping[str, Any]) -> Document:
    """Return the file's tables. `settings` has further keys for `[fleet]`."""
    for name in ("config", "keep", "secret"):
        document.setdefault(name, {})
    document["fleet"].pop("private-network", None)  # The export's is that of an empty declaration.
    document["fleet"] |= {**settings, **_export_settings(project, document["fleet"]["name"])}
    # A service keeps its own `isolate` only if that differs from the fleet's, or if it has an AWS
    # role, which requires the key in the same table.
    for table in document["service"].values():
        is_isolated = table.pop("isolate", False)
        if is_isolated != settings["isolate"] or "aws_role" in table:
            table["isolate"] = is_isolated
    _adapt_application(document, project)
    _adapt_proxy(document, project)
    _join_passwords(document, project)
    for table in document["secret"].values():
        group = table["keys"][0].partition(".")[0]
        if table.get("roles") == document["service"][group]["roles"]:
            del table["roles"]  # This is the default, which also follows a change of roles.
    return {name: table for name, table in document.items() if table}


def _export_settings(project: Project, ring: str) -> dict[str, object]:
    has_other_authority = project.domains and project.certificate_authority != DEFAULT_AUTHORITY
    labels = {login.label for login in project.hosts}
    settings = {
        "origin": project.name if project.name != ring.lower() else "",
        "depot": project.depot_url,
        "builder": str(project.builder or ""),
        "certificates": project.certificate_authority if has_other_authority else "",
        "certificates-trust": project.trusted_ca_file,
        "backup-to": project.backup_location,
        "backup-at": project.backup_schedule,
        "addresses": {key: ip for key, ip in project.addresses.items() if key in labels},
    }
    exported: dict[str, object] = {key: value for key, value in settings.items() if value}
    if project.operators is not None:
        exported["operators"] = list(project.operator_lines)
    if project.trusted_proxies is not None:
        exported["trusted-proxies"] = list(project.trusted_proxies)
    if not project.checks_from_outside:
        exported["check-from-outside"] = False
    return exported


def _adapt_application(document: Document, project: Project) -> None:
    """Replace the application's release with `plan`, and its routes with `domains`."""
    table = document["service"][project.service]
    for key in ("ident", "channel", "bldr_url", "name"):
        table.pop(key, None)
    config = document["config"].get(project.group, {})
    routes = config.pop(WEB_KEY, {})
    site = {
        "domains": routes.get("domains"),
        "paths": routes.get("paths"),
        "canonical-domain": project.canonical_domain,
        "allow-from": list(project.allowed_networks),
        "password": project.requires_password,
        "separate-data": project.allows_separate_data,
        "disposable-data": project.has_disposable_data,
    }
    first_keys = {"plan": ".", "roles": table.pop("roles")}
    first_keys |= {key: value for key, value in site.items() if value}
    if project.domains:
        table.setdefault(TRAFFIC_KEY, TrafficCheck.OFF.value)  # The export omits this value.
    if project.rollout_batch_size:  # The export omits 1, but only that stops an update at once.
        table.setdefault("update", {})["max_unavailable"] = project.rollout_batch_size
    if not project.checks_home_page:
        first_keys["check-home-page"] = False
    document["service"][project.service] = {**first_keys, **table}
    # A fleet derives variables like ALLOWED_HOSTS from `domains`, so the file need not have them.
    allowed_hosts = format_allowed_hosts(routes.get("domains", ()))
    implied = [
        ("env", name)
        for name in ALLOWED_HOSTS_VARIABLES
        if config.get("env", {}).get(name) == allowed_hosts
    ]
    if implied:
        document["config"][project.group] = without_keys(config, implied)


def _adapt_proxy(document: Document, project: Project) -> None:
    """Leave the proxy's configuration out, which other projects and `stead password` change too."""
    for name in ("config", "keep"):
        document[name].pop(PROXY_GROUP, None)
    # `domains` imply the standard proxy, so its table stays only for other settings.
    table = document["service"].get(WEB_SERVER)
    if table is not None and project.domains and table["ident"] == PROXY_PACKAGE:
        del table["ident"], table["roles"]
        if not table:
            del document["service"][WEB_SERVER]


def refuse_dropped_passwords(fleet: FleetFile) -> None:
    """Refuse a file without the `password` that the project file beside it gives the same site.

    Stead 0.5.0 has written such files. After the loss of all hosts, no ring can tell.
    """
    path = fleet.directory / PROJECT_FILE
    proxy_table = fleet.desired.config.get(ServiceGroup.parse(PROXY_GROUP), {})
    protected = {item.service for item in _read_environments(path) if item.requires_password}
    lines = [
        build_password_line(fleet.name_table(f"service.{name}"), name)
        for name, service in fleet.services.items()
        if name in protected and service.site.domains and service.site.requires_password is None
        if PASSWORD_KEY not in get_rules(proxy_table, name)
    ]
    refuse_missing_lines(fleet.source, lines)


def list_owners_beside(fleet: FleetFile) -> tuple[str, ...]:
    """Return the environments of the project file beside a fleet file, which it may take over."""
    return tuple(map(name_owner, _read_environments(fleet.directory / PROJECT_FILE)))


def _read_environments(path: Path) -> Iterator[Project]:
    """Yield the valid environments of a project file."""
    with suppress(InputError):
        text = read_text(path, limit=TOML_MAX)
        tables = Fields(loads(text, thing=PROJECT_FILE), PROJECT_FILE).subtable("environments")
        for environment in (PRODUCTION, *tables.table):
            with suppress(InputError):
                yield parse(text, environment)


def _join_passwords(document: Document, project: Project) -> None:
    """Give the two copies of each database password one secret, so that they rotate together."""
    secrets = document["secret"]
    names = {table["keys"][0]: name for name, table in secrets.items()}
    for kind, server in BACKING_SERVICES.items():
        client_key = f"{project.group}:{kind}.password"
        server_key = f"{project.service}-{kind}.default:{server.password_key}"
        if client_key in names and server_key in names:
            del secrets[names[client_key]], secrets[names[server_key]]
            secrets[f"{kind}_password"] = {"keys": [client_key, server_key], "generate": True}
