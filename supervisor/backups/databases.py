"""Locate the database servers included in backups and run their programs.

A *kind* is a type of server, such as "postgresql". A service is *loaded* if this host's supervisor
manages it, whether or not it is running.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final, Protocol

from hart.ident import Ident
from hart.image.settings import read_image_settings
from hart.installed.pins import ident_of, read_table
from hart.installed.tree import InstalledPackage, InstalledTree
from steadlib.linux.account import Account, can_switch_user, clean_environment
from steadlib.linux.service_user import create_service_user, resolve_service_account
from supervisor.backups.database_backups import mariadb, postgresql, redis
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import ProgramRunner
from supervisor.client.local_root import ROOT
from supervisor.client.local_supervisor import send
from supervisor.model.messages.service import StartService, StopService
from supervisor.model.messages.service_status import GetStatus
from supervisor.service.data.database_releases import find_release_for_data


class DatabaseServer(Protocol):
    """The interface of the server modules in `database_backups/`."""

    def dump(self, runner: ProgramRunner, target: Path, skip: Collection[str] = ()) -> list[str]:
        """Dump the databases that are not in `skip` to `target`, and return any warnings."""

    def load(self, runner: ProgramRunner, source: Path, *, compare: bool) -> list[str]:
        """Build a new server from the dump in `source`, and return any differences from it."""


SERVER_WAIT_S: Final = 300
SERVERS: Final[dict[str, DatabaseServer]] = {
    "postgresql": postgresql,
    "mariadb": mariadb,
    "redis": redis,
}
# Old backups, which have no format number, contain one file for each of these servers. The file
# holds only the `app` database.
LEGACY_DUMP_CONVERTERS: Final[dict[str, Callable[[ProgramRunner, Path, str, Path], None]]] = {
    "postgresql": postgresql.add_single_database,
    "mariadb": mariadb.add_single_database,
}


def is_loaded(name: str) -> bool:
    """Return whether the supervisor has a spec file for the service, which means it manages it."""
    return (ROOT.sup / "specs" / f"{name}.spec").exists()


def find_package(name: str, fallback_ident: str = "") -> InstalledPackage:
    """Return the package that a service runs, or `fallback_ident` if the service is not loaded."""
    running = ident_of(read_table(ROOT.sup / "running" / f"{name}.toml").get("release"))
    configured = ident_of(read_table(ROOT.sup / "specs" / f"{name}.spec").get("ident"))
    tree = InstalledTree(ROOT)
    if configured is None:
        return tree.get(Ident.parse(fallback_ident))
    ident = running or configured
    return find_release_for_data(tree, ident, name) or tree.get(ident)


def find_release(name: str, ident: str) -> InstalledPackage:
    """Return the release that the client has chosen, or else the one that the service would run."""
    if ident and Ident.parse(ident).release:
        return InstalledTree(ROOT).get(Ident.parse(ident))
    return find_package(name, ident)


def find_account(name: str, package: InstalledPackage, *, isolate: bool = False) -> Account:
    """Return a service's account, and create it if the service is isolated or runs an image.

    `isolate` applies only to a service that is not loaded.
    """
    if is_loaded(name):
        isolate = read_table(ROOT.sup / "specs" / f"{name}.spec").get("isolate") is True
    isolate = isolate or read_image_settings(package.metadata) is not None
    can_switch = can_switch_user()
    if isolate and can_switch:
        create_service_user(ROOT.service(name))
    user, group = package.metadata.svc_user, package.metadata.svc_group
    return resolve_service_account(
        ROOT.service(name), user, group, isolate=isolate, can_switch=can_switch
    )


def create_program_runner(
    name: str,
    package: InstalledPackage,
    directory: Path,
    guard: DiskGuard,
    *,
    isolate: bool = False,
) -> ProgramRunner:
    account = find_account(name, package, isolate=isolate)
    env = clean_environment(os.environ, account)
    return ProgramRunner(
        service=name,
        account=account,
        directory=directory,
        guard=guard,
        env=env | InstalledTree(ROOT).environment(package, env),
    )


@contextmanager
def start_servers(servers: Mapping[str, str]) -> Iterator[None]:
    """Start any stopped SQL servers for the duration of the block. `servers` is by kind.

    The servers may be stopped because users run `stead down` before the final backup of a host.
    """
    names = {name for kind, name in servers.items() if kind != "redis"}
    with ExitStack() as stack:
        for row in send(GetStatus()):
            if row.service in names and row.desired == "down":
                stack.callback(send, StopService(name=row.service, wait_s=SERVER_WAIT_S))
                send(StartService(name=row.service, wait_s=SERVER_WAIT_S))
        yield
