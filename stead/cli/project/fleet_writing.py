"""Write the fleet file that continues a project, whose first apply only changes the owner."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from hart.config.layers import get_path
from hart.ident import Ident
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_data import get_major_version
from hart.runtime.postgresql_variant import POSTGRESQL, Variant
from stead.cli.fleet.export import export_declaration
from stead.cli.fleet.from_project import adapt_document
from stead.cli.project.connecting import OpenProject
from stead.files.project_translation import name_server
from stead.hosts.login import Login
from stead.plan.configuration import read_config
from stead.plan.implied.project_listeners import LOOPBACK
from stead.plan.owner_change import require_settled
from steadlib.errors import ConflictError
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.core.owners import FLEET_FILE


def build_document(opened: OpenProject) -> dict[str, Any]:
    """Return the tables of the file, without any secret value."""
    state, declaration = opened.state, opened.state.fleet.declaration
    if any(item.owner == FLEET_FILE for item in state.fleet.other_declarations):
        cause = "already belong to a fleet, and a ring has only one fleet file"
        raise ConflictError("the project's hosts", cause, next="stead export --fleet")
    require_settled(state)
    hosts = {_add_user(opened, entry): host for entry, host in declaration.hosts.items()}
    document = export_declaration(opened.ring, state, replace(declaration, hosts=hosts))
    document["fleet"].pop("origin_keys", None)  # The declaration keeps the deployers' keys.
    _name_plans(opened, document)
    _keep_addresses(opened, document)
    protection = declaration.protection
    settings: dict[str, object] = {"isolate": protection.isolate}
    if protection.private_network != protection.isolate:
        settings["private-network"] = protection.private_network
    return adapt_document(document, opened.checkout.project, settings)


def _add_user(opened: OpenProject, entry: str) -> str:
    """Return a host as USER@HOST. A project may leave the user to the SSH configuration."""
    login = Login.parse(entry)
    user = login.user or opened.connections.log_in(entry).run("id -un", as_root=False).strip()
    return str(replace(login, user=user))


def _name_plans(opened: OpenProject, document: dict[str, Any]) -> None:
    """Give each server the plan from which its recorded release was built."""
    for kind in BACKING_SERVICES:
        name, plan = name_server(opened.checkout.project, kind), kind
        if (table := document["service"].get(name)) is None:
            continue
        release = Ident.parse(table.pop("ident"))
        if kind == POSTGRESQL:
            needs = opened.state.fleet.declaration.needs.get(name, PackageNeeds(release=""))
            plan = Variant(int(get_major_version(release)), frozenset(needs.extensions)).plan_name
        table.pop("name", None)
        document["service"][name] = {"plan": plan, **table}


def _keep_addresses(opened: OpenProject, document: dict[str, Any]) -> None:
    """State the addresses that only a project implies, so that nothing restarts or opens."""
    project = opened.checkout.project
    defaults: dict[str, dict[str, object]] = {project.service: {"host": None}}
    for kind, server in BACKING_SERVICES.items():
        listeners = {server.listen_key: LOOPBACK} if server.password_key else {}
        defaults[name_server(project, kind)] = {"clients": None, **listeners}
    for name in document["service"]:
        group = f"{name}.default"
        config = read_config(opened.state.get_group(group))
        for key, default in defaults[name].items():
            if value := get_path(config, [key]) or default:
                document["config"].setdefault(group, {})[key] = value
