"""Give a project's servers the users, databases and literal passwords that its plan declares."""

from __future__ import annotations

from collections.abc import Iterator

from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.server_login import TABLE, ServerLogin, read_declared_login, read_server_login
from stead.project import protection
from stead.project.agent_protocol.database_operations import GetDatabaseUsage
from stead.project.agent_protocol.replies import Package
from stead.project.hosts import Hosts
from stead.project.steps import settings
from steadlib.cli.console import warn
from steadlib.errors import ConflictError


def list_declared(package: Package) -> dict[str, ServerLogin]:
    """Return the logins by server. Without [connections], the operator creates the accounts."""
    return {
        kind: read_declared_login(kind, package.defaults)
        for kind, server in BACKING_SERVICES.items()
        if kind in package.binds and server.password_key and package.connections is not None
    }


def _list_literal_keys(package: Package) -> str:
    kinds = [kind for kind, login in list_declared(package).items() if login.literal is not None]
    return " and ".join(f"{kind}.literal_password" for kind in kinds)


def require_isolation(hosts: Hosts, package: Package) -> None:
    if (keys := _list_literal_keys(package)) and not hosts.is_isolated:
        raise protection.UnenforceableError(
            f"{keys} in default.toml",
            "would let other programs use the server, because the project is not isolated",
            next=protection.ISOLATE_ADVICE,
        )


def _iter_changes(hosts: Hosts, package: Package) -> Iterator[tuple[str, ServerLogin, ServerLogin]]:
    """Yield the kind, the current login and the wanted login of each server that differs."""
    declared = list_declared(package)
    for kind in BACKING_SERVICES:
        name = f"{hosts.project.service}-{kind}"
        if kind not in package.binds and name not in hosts.data_host.services:
            continue
        group = f"{name}.default"
        current = read_server_login(kind, settings.read_applied_config(hosts.data_host, group))
        wanted = declared.get(kind) or ServerLogin(user=current.user, database=current.database)
        if current != wanted:
            yield kind, current, wanted


def require_protection(hosts: Hosts, package: Package) -> None:
    require_isolation(hosts, package)
    if keys := _list_literal_keys(package):
        protection.require_firewall(hosts, f"{keys} in default.toml")


def check(hosts: Hosts, package: Package) -> None:
    """Refuse a release whose login is unprotected, or would hide the existing tables."""
    require_protection(hosts, package)
    host, service = hosts.data_host, hosts.project.service
    for kind, current, wanted in _iter_changes(hosts, package):
        if current.literal is not None and not hosts.is_isolated:
            raise protection.UnenforceableError(
                f"{service}-{kind}",
                "still accepts a literal password, so it must stay isolated",
                next="deploy this release with isolate = true first",
            )
        is_renamed = (current.user, current.database) != (wanted.user, wanted.database)
        if not is_renamed or (row := host.services.get(f"{service}-{kind}")) is None:
            continue
        if not row.ready or host.call(GetDatabaseUsage(service, kind)).has_data:
            raise ConflictError(
                row.service,
                f"keeps its data in the database {current.database} of the user {current.user}, "
                f"but this release would use {wanted.database} as {wanted.user}",
                next=f'set account = "{current.user}" and database = "{current.database}" under '
                f"[{kind}] in default.toml, and use these names in [connections]",
            )


def apply(hosts: Hosts, package: Package) -> None:
    host = hosts.data_host
    for kind, _, wanted in _iter_changes(hosts, package):
        name, table = f"{hosts.project.service}-{kind}", {TABLE: wanted.to_table()}
        settings.apply_config(hosts, host, f"{name}.default", table, wait=name in host.services)


def warn_about_ignored_variables(hosts: Hosts, package: Package) -> None:
    """Name the variables that were set before the plan began to supply them."""
    variables = settings.read_applied_config(hosts.data_host, hosts.project.group).get("env", {})
    if names := sorted(variables.keys() & set(package.connections or ())):
        options = " ".join(f"--unset {name}" for name in names)
        warn(
            f"[connections] in the plan overrides the values that were set for {', '.join(names)}; "
            f"next: remove those lines, or run {hosts.project.format_command('set')} {options}"
        )
