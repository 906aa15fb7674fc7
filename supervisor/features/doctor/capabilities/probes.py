"""Read a host's capabilities. The functions block, and change nothing."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.installed.c_library import get_host_glibc, get_host_glibcxx
from steadlib.linux import procfs
from steadlib.linux.firewalls import find_firewall
from steadlib.linux.needrestart import NEEDRESTART_PATH
from steadlib.linux.reboots import is_reboot_due
from supervisor.features.doctor.capabilities.messages import Firewall, HostCapabilities

UNIT_FILES: Final = ("etc/systemd/system/stead.service", "usr/lib/systemd/system/stead.service")
SELINUX_MODES: Final = {"1": "enforcing", "0": "permissive"}
# An executable mapping of a system library that has been deleted, in /proc/PID/maps.
REPLACED_LIBRARY: Final = re.compile(
    rb"(?m)^\S+ ..x. \S+ \S+ \d+ +/(?:usr/)?lib\S*/(\S+\.so[\w.]*)(?:;\w+|\.dpkg-new)? \(deleted\)$"
)


def probe_host(root: Path = Path("/")) -> HostCapabilities:
    """Return the capabilities that do not depend on a running supervisor."""

    def read(name: str) -> str:
        return procfs.read_proc_file(str(root / name)).decode(errors="replace").strip()

    unit = next(filter(None, map(read, UNIT_FILES)), "")
    selinux = SELINUX_MODES.get(read("sys/fs/selinux/enforce"), "")
    needrestart_applies = None
    if unit and (root / "etc/needrestart/needrestart.conf").exists():
        needrestart_applies = not (root / NEEDRESTART_PATH.lstrip("/")).exists()
    return HostCapabilities(
        has_bubblewrap=shutil.which("bwrap") is not None,
        selinux=selinux,
        program_label=read_program_label(unit) if selinux else "",
        has_apparmor=read("sys/module/apparmor/parameters/enabled") == "Y",
        restricts_user_namespaces=(
            read("proc/sys/kernel/apparmor_restrict_unprivileged_userns") == "1"
            or read("proc/sys/kernel/unprivileged_userns_clone") == "0"
            or read("proc/sys/user/max_user_namespaces") == "0"
        ),
        needrestart_applies=needrestart_applies,
        firewall=Firewall(name=name) if (name := find_firewall(root)) else None,
        c_library=get_host_glibc(),
        cxx_library=get_host_glibcxx(),
        is_reboot_due=is_reboot_due(root),
    )


def read_program_label(unit: str) -> str:
    """Return the SELinux type of the program that a unit file starts, or ""."""
    if program := re.search(r"(?m)^ExecStart ?= ?[-+!:]*(/\S+)", unit):
        with suppress(OSError, IndexError):
            # A context has the form USER:ROLE:TYPE:LEVEL.
            return os.getxattr(program[1], "security.selinux").decode().split(":")[2]
    return ""


def find_replaced_library(pids: Iterable[int]) -> str:
    """Return a system library that one of the processes uses and an update has replaced, or ""."""
    for pid in pids:
        if match := REPLACED_LIBRARY.search(procfs.read_proc_file(f"/proc/{pid}/maps")):
            return match[1].decode(errors="replace")
    return ""
