"""Agent operations that identify a host, and start, stop and upgrade its supervisor."""

from __future__ import annotations

import secrets
import shutil
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.root import DEFAULT_ROOT, Root
from stead.hosts.operations import (
    GetBuild,
    MarkRestart,
    StartSupervisor,
    StopSupervisor,
    UpgradeSupervisor,
)
from stead.hosts.preflight import PROGRAM
from steadlib import about
from steadlib.errors import ConflictError
from steadlib.files import write_atomic
from steadlib.linux.program import run_program
from supervisor.model.storage.project_paths import PROJECTS_DIR
from supervisor.systemd.host_setup import SYSTEM, find_unit, run_system_command, set_up_host
from supervisor.systemd.systemd_unit import render_unit, replace_program

COMMAND_SYMLINK: Final = Path("/usr/bin/stead")  # This directory is in sudo's PATH on all systems.
RESTART_MARKER: Final = Path(PROJECTS_DIR, ".restart")
RING_DIRECTORY: Final = Path("/hab/sup/default/ring")
UPGRADE_TIMEOUT_S: Final = 60.0


def ensure_host_id() -> str:
    """Return this host's ID, generating a random one on first use.

    Hostnames and machine IDs are unsuitable, because a host can have many names and hosts created
    from one image often share a machine ID.
    """
    path = Path(PROJECTS_DIR, ".host")
    if not path.exists():
        path.parent.mkdir(mode=0o700, exist_ok=True)
        with suppress(FileExistsError, ConflictError):
            write_atomic(path, secrets.token_hex(16).encode(), replace=False)
    return path.read_text()


def mark_restart(_: MarkRestart) -> None:
    """Make the next call to `start_supervisor` restart the supervisor.

    Call this before giving the host a ring key, because the supervisor reads the key at startup.
    """
    RESTART_MARKER.touch()


def start_supervisor(_: StartSupervisor) -> bool:
    """Enable and start the supervisor's unit, and return whether it was just (re)started.

    An existing unit keeps its options.
    """
    if not COMMAND_SYMLINK.is_symlink() and not COMMAND_SYMLINK.exists():
        with suppress(OSError):  # /usr may be read-only.
            COMMAND_SYMLINK.symlink_to(PROGRAM)
    unit_path = find_unit(SYSTEM)
    old_text = unit_path.read_text() if unit_path.exists() else ""
    text = old_text or render_unit(
        depot=False, program=PROGRAM, root="/hab", url="", options=["--no-mdns"]
    )
    set_up_host(replace_program(text, PROGRAM), SYSTEM)
    if not run_program(["systemctl", "is-enabled", "stead"]).ok:
        run_system_command("systemctl", "enable", "stead")
    needs_start = RESTART_MARKER.exists() or not run_program(["systemctl", "is-active", "stead"]).ok
    if needs_start:
        run_system_command("systemctl", "restart", "stead")
    RESTART_MARKER.unlink(missing_ok=True)
    return needs_start


def stop_supervisor(_: StopSupervisor) -> None:
    """Stop and disable the supervisor on a host that has left its ring.

    The ring key and the configuration are deleted. Packages and data are kept.
    """
    run_system_command("systemctl", "disable", "--now", "stead")
    for key in Path("/hab/cache/keys").glob("*.sym.key"):
        key.unlink()
    shutil.rmtree(RING_DIRECTORY, ignore_errors=True)


def get_build_id(_: GetBuild) -> str:
    """Return the build ID of the installed program, which may differ from the supervisor's."""
    return about.build()


def upgrade_supervisor(_: UpgradeSupervisor) -> None:
    """Switch the supervisor and the holder, the services' parent process, to this version.

    Services keep running.
    """
    import asyncio  # These imports are slow.

    from supervisor.client.upgrade import switch_version

    asyncio.run(switch_version(Root(DEFAULT_ROOT), sys.executable, wait_s=UPGRADE_TIMEOUT_S))


OPERATIONS = (mark_restart, start_supervisor, stop_supervisor, get_build_id, upgrade_supervisor)
