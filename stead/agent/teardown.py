"""Agent operations that stop a fleet's host, and remove everything that Stead has put on it."""

from __future__ import annotations

import pwd
from pathlib import Path

from hart.root import DEFAULT_ROOT, Root
from stead.agent.project_records import is_converted, list_projects
from stead.agent.uninstall import delete, find_installation, list_installation, remove_stead
from stead.hosts.depot_unit import DEPOT_DATA_DIR, DEPOT_SETTINGS_DIR, DEPOT_UNIT, UNIT_MARK
from stead.hosts.fleet_operations import ListPurgedData, PurgeHost, StopHost, Uninstall
from stead.hosts.killed_processes import read_kills
from stead.hosts.operations import ListKills
from steadlib.errors import ConflictError
from steadlib.linux.program import run_program
from supervisor.backups.shares.mounting import detach
from supervisor.client.local_root import ROOT
from supervisor.model.storage.project_paths import PROJECTS_DIR
from supervisor.systemd.host_setup import SYSTEM, USER_COMMENT, run_system_command

DEPOT_UNIT_FILE = SYSTEM.unit.with_stem(DEPOT_UNIT)
DEPOT_PATHS = (Path(DEPOT_DATA_DIR), Path(DEPOT_SETTINGS_DIR))


def has_own_depot() -> bool:
    return DEPOT_UNIT_FILE.exists() and DEPOT_UNIT_FILE.read_text().startswith(UNIT_MARK)


def stop_host(request: StopHost) -> None:
    """Stop the supervisor and the depot, also across reboots. The next apply starts them again."""
    if projects := [name for name in list_projects() if not is_converted(name)]:
        raise ConflictError(
            f"the project {projects[0]}",
            "also runs here, and would stop with the fleet",
            next="in that project, run stead host remove --purge for this host first",
        )
    if request.dry_run:
        return
    if SYSTEM.unit.exists():
        run_system_command("systemctl", "disable", "--now", SYSTEM.unit.name)
    for service_dir in Root(DEFAULT_ROOT).path.glob("svc/*/"):  # Shared files belong to all hosts.
        detach(service_dir / "data")
    if has_own_depot():
        run_system_command("systemctl", "disable", "--now", DEPOT_UNIT)


def list_kills(request: ListKills) -> list[str]:
    return read_kills(Root(DEFAULT_ROOT), request.within_s)


def list_purged_data(_: ListPurgedData) -> list[str]:
    installation = list_installation(Root(DEFAULT_ROOT), SYSTEM)
    depot_paths = DEPOT_PATHS if has_own_depot() else ()
    return list(map(str, [*installation.data, *installation.backups, *depot_paths]))


def purge_host(_: PurgeHost) -> list[str]:
    """Delete Stead with all data, the depot and their users. Return the paths that remain.

    Afterwards, the agent can no longer import modules.
    """
    stop_host(StopHost())
    root, remaining = Root(DEFAULT_ROOT), []
    if has_own_depot():
        # The unit goes last, because it tells a repeated command that the rest is Stead's.
        remaining = delete(*DEPOT_PATHS)
        remaining += delete(DEPOT_UNIT_FILE)
    installation = find_installation(root, SYSTEM)
    remaining += remove_stead(installation, purge=True)
    if not remaining:
        for user in [entry.pw_name for entry in pwd.getpwall() if entry.pw_gecos == USER_COMMENT]:
            run_program(["userdel", user])
    return [*remaining, *map(str, installation.foreign)]


def uninstall(_: Uninstall) -> list[str]:
    """Remove Stead from a host whose project has been purged. Backups are kept.

    If the host has any other data, or files that Stead did not make, remove nothing and return
    those paths. After the removal, the agent can no longer import modules.
    """
    try:
        installation = find_installation(ROOT, SYSTEM)
    except ConflictError as error:
        return [error.thing]
    blocking_paths = [
        *installation.foreign,
        *(ROOT.path / "svc").glob("*"),  # The directories of services.
        *Path(PROJECTS_DIR).glob("*/before-restore-*"),  # Data that a restore has replaced.
        *ROOT.keys.glob("*.sig.key"),  # Secret signing keys.
    ]
    if blocking_paths:
        return sorted(map(str, blocking_paths))
    return remove_stead(installation, purge=True, keep_backups=True)


OPERATIONS = (stop_host, list_kills, list_purged_data, purge_host, uninstall)
