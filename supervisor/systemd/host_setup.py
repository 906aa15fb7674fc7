"""Prepare a Linux host to run the supervisor with systemd.

`stead up`, `stead aws bootstrap` and `stead sup install` all call `set_up_host`. The counterpart is
stead/agent/uninstall.py.
"""

from __future__ import annotations

import grp
import pwd
from pathlib import Path
from typing import Final

from msgspec import Struct

from steadlib.errors import ServiceError
from steadlib.files import make_dirs, translate_os_errors, write_atomic
from steadlib.linux.account import HABITAT_USER
from steadlib.linux.needrestart import NEEDRESTART_CONFIG, NEEDRESTART_PATH
from steadlib.linux.program import run_program
from steadlib.linux.service_user import NO_LOGIN
from supervisor.systemd.systemd_unit import adapt_to_selinux

USER_COMMENT: Final = "Stead services"  # Records that Stead has created the user.


class SystemPaths(Struct, frozen=True):
    """The host's files outside Stead's root directory. Only tests change `prefix`."""

    prefix: Path = Path("/")

    def locate(self, path: str | Path) -> Path:
        return self.prefix / Path(path).relative_to("/")

    @property
    def unit(self) -> Path:
        return self.locate("/etc/systemd/system/stead.service")

    @property
    def needrestart(self) -> Path:
        return self.locate(NEEDRESTART_PATH)

    @property
    def has_selinux(self) -> bool:
        """Whether SELinux is enabled. A permissive host counts, because it may enforce later."""
        return self.locate("/sys/fs/selinux/enforce").exists()


SYSTEM: Final = SystemPaths()


def set_up_host(unit_text: str, system: SystemPaths) -> bool:
    """Create the service user, the needrestart exemption and the unit, without starting anything.

    Return whether the unit has changed. A running supervisor uses it after its next start.
    """
    add_user()
    write_if_changed(system.needrestart, NEEDRESTART_CONFIG)
    if system.has_selinux:
        unit_text = adapt_to_selinux(unit_text)
    current_unit = find_unit(system)
    is_changed = not current_unit.exists() or current_unit.read_text() != unit_text
    if is_changed:
        write_if_changed(system.unit, unit_text)
    # An earlier attempt may have been interrupted before the reload.
    if is_changed or read_unit_property("NeedDaemonReload") == "yes":
        run_system_command("systemctl", "daemon-reload")
    return is_changed


def find_unit(system: SystemPaths) -> Path:
    """Return the path of the supervisor's unit file, which a Debian package puts below /lib."""
    if system.unit.exists():
        return system.unit
    return Path(read_unit_property("FragmentPath") or system.unit)


def add_user(name: str = HABITAT_USER) -> bool:
    """Create a user for services, and return False if it already exists."""
    if has_user(name):
        return False
    group = f"--gid={name}" if has_group(name) else "--user-group"
    options = ("--system", group, "--shell", NO_LOGIN, "--comment", USER_COMMENT)
    run_system_command("useradd", *options, name)
    return True


def has_user(name: str) -> bool:
    try:
        pwd.getpwnam(name)
    except KeyError:
        return False
    return True


def has_group(name: str) -> bool:
    try:
        grp.getgrnam(name)
    except KeyError:
        return False
    return True


def write_if_changed(path: Path, text: str) -> None:
    with translate_os_errors(path):
        if path.exists() and path.read_bytes() == text.encode():
            return
    make_dirs(path.parent, mode=0o755)
    write_atomic(path, text.encode())


def read_unit_property(name: str) -> str:
    """Return a property of the supervisor's systemd unit."""
    return run_program(["systemctl", "show", "--value", f"--property={name}", "stead"]).text.strip()


def run_system_command(*argv: str) -> None:
    """Run a program, and raise ServiceError with its last output line if it fails."""
    result = run_program(argv)
    if result.is_missing:
        hint = "on a host without systemd, use stead sup run" if argv[0] == "systemctl" else ""
        raise ServiceError(argv[0], "is not installed, or is not on PATH", next=hint)
    if not result.ok:
        hint = f"journalctl -u {argv[-1]}" if argv[0] == "systemctl" and len(argv) > 2 else ""
        raise ServiceError(" ".join(argv), result.reason, next=hint)
