"""Give a project's servers the users, databases and literal passwords that its plan declares."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.server_login import (
    TABLE,
    ServerLogin,
    build_ignored_password_error,
    ignores_password,
    read_declared_login,
    read_server_login,
)
from stead.hosts.plan_files import read_plan_text
from stead.project import protection
from stead.project.agent_protocol.database_operations import GetDatabaseUsage
from stead.project.agent_protocol.operations import DescribePackage
from stead.project.agent_protocol.replies import Package
from stead.project.hosts import Hosts
from stead.project.steps import settings
from stead.project.steps.build import preview_package
from steadlib.cli.console import warn
from steadlib.errors import ConflictError, SteadError, with_next
from supervisor.backups.backup_manifest import StagedBackup
from supervisor.model.verdict import is_serving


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


def require_passed_passwords(hosts: Hosts) -> None:
    """Refuse a plan that does not pass a generated password on, unless the project has served."""
    service = hosts.project.service
    rows = (host.services[service] for host in hosts.running)
    if hosts.project_record.states or any(map(is_serving, rows)):
        return
    plan_text = read_plan_text(hosts.project_dir)
    for kind, login in list_declared(preview_package(hosts.project_dir)).items():
        if login.literal is None and ignores_password(kind, plan_text):
            raise build_ignored_password_error(service, kind, f"{service}-{kind}")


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
            raise _build_rename_error(row.service, kind, current, wanted)


def check_backup(package: Package, backup: StagedBackup) -> None:
    """Refuse to restore tables that the release would not find."""
    for kind, wanted in list_declared(package).items():
        if kind in backup.kinds and kind in backup.groups:
            stored = read_server_login(kind, backup.groups[kind].config)
            if (stored.user, stored.database) != (wanted.user, wanted.database):
                raise _build_rename_error("the backup", kind, stored, wanted)


def _build_rename_error(
    subject: str, kind: str, current: ServerLogin, wanted: ServerLogin
) -> ConflictError:
    return ConflictError(
        subject,
        f"keeps its data in the database {current.database} of the user {current.user}, "
        f"but this release would use {wanted.database} as {wanted.user}",
        next=f'set account = "{current.user}" and database = "{current.database}" under '
        f"[{kind}] in default.toml, and use these names in [connections]",
    )


def apply(hosts: Hosts, package: Package) -> None:
    host = hosts.data_host
    for kind, current, wanted in _iter_changes(hosts, package):
        name, logins = f"{hosts.project.service}-{kind}", [wanted]
        row = host.services.get(name)
        if row and row.release and TABLE not in host.call(DescribePackage(row.release)).defaults:
            raise ConflictError(
                name,
                f"runs a package that is too old for the login under [{kind}] in default.toml",
                next=f"{hosts.project.format_command('up')} --refresh",
            )
        if current.literal is not None and current.user != wanted.user:
            logins.insert(0, replace(current, literal=None))  # The former user stays on the server.
        for login in logins:
            table = {TABLE: login.to_table()}
            settings.apply_config(hosts, host, f"{name}.default", table, wait=row is not None)


def revert(hosts: Hosts) -> None:
    """After a failed rollout, let the release that still runs log in again."""
    try:
        if (package := _describe_running(hosts)) is not None:
            require_protection(hosts, package)
            apply(hosts, package)
    except SteadError as error:
        warn(f"the former database login could not be restored: {error}")


def _describe_running(hosts: Hosts) -> Package | None:
    for host in hosts.running:
        if release := host.services[hosts.project.service].release:
            return host.call(DescribePackage(release))
    return None


def check_overridden_variables(hosts: Hosts, package: Package, *, force: bool) -> None:
    """Refuse to replace a value that is in use, which may be the address of an external server."""
    variables = settings.read_applied_config(hosts.data_host, hosts.project.group).get("env", {})
    if not (names := sorted(variables.keys() & set(package.connections or ()))):
        return
    options = " ".join(f"--unset {name}" for name in names)
    error = ConflictError(
        "[connections] in the plan",
        f"overrides the values that were set for {', '.join(names)}",
        next=f"remove those lines, or run {hosts.project.format_command('set')} {options}",
    )
    running = _describe_running(hosts)
    if not force and running is not None and not set(names) <= set(running.connections or ()):
        error.next += "; to switch with this release instead, add --force"
        raise error
    warn(with_next(error))
