"""The `stead fleet init` command, which writes the fleet file for a running project.

A *project* is a single application that `stead up` runs. The command *surveys* the services on
its hosts, exports them as a fleet file, and then rewrites that file as a user would have written
it. A *declaration* is a fleet in the form that the ring stores.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from hart.keys.format import parse_key
from hart.toml import dumps
from stead.apply.ring import Ring
from stead.cli.fleet.export import export_declaration, survey_hosts
from stead.cli.fleet.from_project import adapt_document, choose_role
from stead.cli.project.connecting import open_project
from stead.cli.project.engine import uses_fleet_engine
from stead.cli.project.fleet_writing import build_document
from stead.cli.project.operate import connect_hosts
from stead.cli.project.options import env_option
from stead.environments import FLEET_FILE
from stead.files.project_directory import find_project
from stead.hosts.host import HostConnection
from stead.hosts.operations import Forward, ReadFile
from stead.project.hosts import Host, Hosts
from stead.project.steps.packages import HOST_KEYS_DIR
from steadlib.cli import declare
from steadlib.cli.console import show_outcome, warn
from steadlib.cli.options import json_option
from steadlib.errors import ConflictError
from steadlib.files import translate_os_errors, write_atomic
from supervisor.base.control.client import PartCallback, ProgressCallback
from supervisor.features.projects.services import list_possible_servers
from supervisor.fleet.core.declaration import Declaration, DeclaredHost
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from supervisor.model.reverse_proxy import WEB_SERVER

KEYS_DIR: Final = "keys"
FLAT_ARRAY: Final = re.compile(r"= \[\n((?: {4}\S.*,\n)+)\]")
HEADER: Final = "# docs/guides/project-to-fleet.md explains this file.\n\n"


class ProjectClient:
    """A supervisor of a project, which is reached through the project's own connections."""

    has_logins = True

    def __init__(self, hosts: Hosts, connection: HostConnection) -> None:
        self._hosts, self._connection, self.host = hosts, connection, connection.label

    def on(self, host: str) -> ProjectClient:
        (connection,) = (item for item in self._hosts.configured if item.member_id == host)
        return ProjectClient(self._hosts, connection)

    def call(
        self, request: Mapping[str, object], say: ProgressCallback, on_part: PartCallback
    ) -> Any:
        fields = dict(request)
        return self._connection.call(Forward(str(fields.pop("command")), fields), told=say)


@declare.command("fleet init", "Write the fleet file for the project in this directory")
@env_option
@json_option
def init(environment: str, *, as_json: bool) -> None:
    """Write fleet.toml, which continues the running project as a fleet.

    The command changes nothing on the hosts. `stead apply` then takes the application and its
    databases over, with their data, secrets and certificates, and replaces the project's backups.

    Example:  stead fleet init
    """
    checkout = find_project(environment)
    path, project = checkout.path / FLEET_FILE, checkout.project
    if path.exists():
        raise ConflictError(str(path), "already exists", next="move it away, or edit it")
    if uses_fleet_engine():
        with open_project(checkout) as opened:
            write_file(path, build_document(opened), as_json=as_json)
        return
    with connect_hosts(environment) as hosts:
        hosts.require_all_connected("the fleet file would lack that host")
        hosts.choose_running_host()
        record = hosts.project_record
        if command := record.unfinished_restore or record.restoring:
            raise ConflictError(project.service, "has an unfinished restore", next=command)
        ring = Ring(ProjectClient(hosts, hosts.data_host))
        for host in hosts.configured:
            host.refresh_ring_status()
        state = ring.fetch_state()
        if state.fleet.revision:
            cause = "already belong to a fleet, and a ring has only one fleet file"
            raise ConflictError("the project's hosts", cause, next="stead export --fleet")
        members = {host.member_id: state.members[host.member_id] for host in hosts.configured}
        names = {project.service, *list_possible_servers(project.service)}
        names.update([WEB_SERVER] if project.domains else [])
        surveyed = survey_hosts(ring, replace(state, members=members), names)
        document = export_declaration(ring, state, assign_roles(hosts, surveyed))
        keys = {"origin_keys": paths} if (paths := save_deployer_keys(hosts)) else {}
        document = adapt_document(document, project, choose_settings(hosts) | keys)
    if project.database:
        warn(
            "DATABASE_URL has the server's present address, and cannot follow a standby; next: "
            'before you add one, put DATABASE_URL = "postgresql.url" in the plan\'s [connections]'
        )
    write_file(path, document, as_json=as_json)


def write_file(path: Path, document: Mapping[str, Any], *, as_json: bool) -> None:
    write_atomic(path, (HEADER + join_array_lines(dumps(document))).encode(), mode=0o644)
    message = f"wrote {path}; next: review and commit {FLEET_FILE}, and run stead apply"
    show_outcome({"file": str(path)}, message, as_json=as_json)


def choose_settings(hosts: Hosts) -> dict[str, object]:
    """Return the keys of [fleet] that depend on how the project runs, and not only on its file."""
    # `private-network` defaults to the value of `isolate`.
    settings: dict[str, object] = {"isolate": hosts.is_isolated}
    if hosts.uses_private_network != hosts.is_isolated:
        settings["private-network"] = hosts.uses_private_network
    # Only a location has a log archive. To replace a copy host, the user must choose one.
    if hosts.project_record.archives_log and not hosts.project_record.copy_host:
        settings["backup-to"] = DEFAULT_LOCATION
    return settings


def join_array_lines(text: str) -> str:
    """Put each flat array on one line, as a person would write it."""

    def join(match: re.Match[str]) -> str:
        items = " ".join(line.strip() for line in match[1].splitlines())
        return f"= [{items.removesuffix(',')}]"

    return FLAT_ARRAY.sub(join, text)


def assign_roles(hosts: Hosts, surveyed: Declaration) -> Declaration:
    """Replace the role that each service has in a survey, and name the hosts by their logins.

    A survey gives each service a role of the same name, so a host's roles are also its services.
    """
    project = hosts.project
    services_by_member = {host.member_id: host.roles for host in surveyed.hosts.values()}
    declared = {}
    for host in hosts.configured:
        roles = {choose_role(project, name) for name in services_by_member[host.member_id]}
        declared[format_login(host)] = DeclaredHost(tuple(sorted(roles)), host.member_id)
    services = {
        name: replace(service, roles=(choose_role(project, name),))
        for name, service in surveyed.services.items()
    }
    return replace(surveyed, hosts=declared, services=services)


def format_login(host: Host) -> str:
    """Return a host as USER@HOST. A project may leave the user to the SSH configuration."""
    login = host.ssh.login
    return str(replace(login, user=login.user or host.ssh.run("id -un", as_root=False).strip()))


def save_deployer_keys(hosts: Hosts) -> list[str]:
    """Save the public keys that have signed the running releases, which new hosts must trust."""
    host, names = hosts.data_host, hosts.project_record.deployers
    paths = []
    for name in sorted(names):
        chunks: list[bytes] = []
        host.call(ReadFile(f"{HOST_KEYS_DIR}/{name}.pub"), sink=chunks.append)
        path = hosts.project_dir / KEYS_DIR / f"{name}.pub"
        with translate_os_errors(path):
            path.parent.mkdir(exist_ok=True)
        write_atomic(path, parse_key(b"".join(chunks)).text().encode(), mode=0o644)
        paths.append(str(Path(KEYS_DIR, path.name)))
    return paths
