"""Build bubblewrap's command line and parse the sandbox's network counters."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import PurePath
from typing import Final

from msgspec import Struct

from builder.execution.sandbox.view import Access, Mount, find_mount

SANDBOX_USER_ID: Final = "1000"  # The UID and GID of the steps, regardless of who runs the build.
ROOT_CAPABILITIES: Final = (
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_SETGID",
    "CAP_SETUID",
)
# Captures the PID in bubblewrap's JSON output, such as `{"child-pid": 1234}`.
CHILD_PID: Final = re.compile(rb'"child-pid": ([0-9]+)[,\s}]')


class Identity(Struct, frozen=True, kw_only=True):
    """The user and privileges with which steps run.

    If `uses_dedicated_user` is true, steps run as a dedicated sandbox user instead of the caller.
    `caller_is_root` means that the caller is root, in which case steps may change file ownership.
    If `strict` is true, only the build directories are writable.
    """

    uses_dedicated_user: bool
    caller_is_root: bool
    strict: bool


def build_bwrap_arguments(
    mounts: Iterable[Mount], identity: Identity, *, network: bool
) -> list[str]:
    """Return bubblewrap's arguments, except for the working directory and the command."""
    mounts = list(mounts)
    args = [
        "--die-with-parent",
        "--unshare-pid",
        "--unshare-ipc",
        "--unshare-uts",
        "--hostname",
        "build",
    ]
    if not network:
        args.append("--unshare-net")
    if identity.uses_dedicated_user:
        args += ["--unshare-user", "--uid", SANDBOX_USER_ID, "--gid", SANDBOX_USER_ID]
    elif identity.caller_is_root:
        args += ["--cap-drop", "ALL"]
        for capability in ROOT_CAPABILITIES:
            args += ["--cap-add", capability]
    else:
        args += ["--unshare-user"]
    args += [
        "--proc",
        "/proc",
        "--ro-bind",
        "/proc/sys",
        "/proc/sys",
        "--ro-bind-try",
        "/proc/sysrq-trigger",
        "/proc/sysrq-trigger",
    ]
    args += ["--dev", "/dev"]
    # The ancestors of all mount points, outermost first and excluding "/".
    ancestors = dict.fromkeys(
        str(parent) for mount in mounts for parent in reversed(PurePath(mount.target).parents[:-1])
    )
    for directory in ancestors:
        if find_mount(directory, mounts) is None:
            # If bubblewrap created the directory implicitly, only the caller could access it.
            args += ["--dir", directory]
    for mount in mounts:
        args.append(mount.access)
        if mount.source:
            args.append(mount.source)
        args.append(mount.target)
    for mount in mounts:
        if mount.access is Access.EMPTY:
            args += ["--remount-ro", mount.target]
    if identity.strict:
        args += ["--remount-ro", "/"]
    return args


def parse_child_pid(info: bytes) -> int | None:
    """Parse the PID of the sandbox's first process from bubblewrap's --info-fd output."""
    match = CHILD_PID.search(info)
    return int(match[1]) if match else None


def count_unroutable_packets(snmp: str, snmp6: str = "") -> int:
    """Count a network namespace's unroutable packets from /proc/net/snmp and snmp6."""
    # snmp has one "Ip:" line with the names of the counters, followed by one with their values.
    rows = [line.split() for line in snmp.splitlines() if line.startswith("Ip:")]
    ipv4_counters = dict(zip(rows[0], rows[1], strict=False)) if len(rows) > 1 else {}
    # snmp6 has one "NAME VALUE" line for each counter.
    ipv6_counters = dict(line.split()[:2] for line in snmp6.splitlines() if len(line.split()) > 1)
    return int(ipv4_counters.get("OutNoRoutes", 0)) + int(ipv6_counters.get("Ip6OutNoRoutes", 0))
