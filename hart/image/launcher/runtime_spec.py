"""Build the configuration of a container, as the OCI runtime specification defines it."""

from __future__ import annotations

import errno
from collections.abc import Sequence
from typing import Any, Final

from hart.image.launch import Launch, Request
from hart.image.launcher.network import INBOUND_ADDRESS
from hart.image.owners import list_mappings
from steadlib.linux.enter_view import CLONE_NEWUSER
from steadlib.proxy_trust import TRUSTED_ADDRESSES_VARIABLE

# Images expect these, because Docker grants them. They count only in the image's namespaces.
CAPABILITIES: Final = tuple(
    f"CAP_{name}"
    for name in (
        *("AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD"),
        *("NET_BIND_SERVICE", "NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"),
    )
)
# These calls need no capability and expose much of the kernel. The flags of clone3 cannot be
# filtered, and the C library falls back to clone.
HIDDEN_SYSTEM_CALLS: Final = (
    *("add_key", "bpf", "clone3", "io_uring_setup", "keyctl", "perf_event_open", "request_key"),
    "userfaultfd",
)
NEW_USER_NAMESPACE: Final = {
    "index": 0,
    "value": CLONE_NEWUSER,
    "valueTwo": CLONE_NEWUSER,
    "op": "SCMP_CMP_MASKED_EQ",
}
SECCOMP: Final = {
    "defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [
        {"names": HIDDEN_SYSTEM_CALLS, "action": "SCMP_ACT_ERRNO", "errnoRet": errno.ENOSYS},
        {"names": ["clone", "unshare"], "action": "SCMP_ACT_ERRNO", "args": [NEW_USER_NAMESPACE]},
    ],
}
KERNEL_MOUNTS: Final = (
    ("/proc", "proc", "nosuid,noexec,nodev"),
    ("/dev", "tmpfs", "nosuid,mode=755,size=64m"),
    ("/dev/pts", "devpts", "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5"),
    ("/dev/shm", "tmpfs", "nosuid,nodev,mode=1777"),  # noqa: S108  This is a mount point.
    ("/sys", "sysfs", "nosuid,noexec,nodev,ro"),
    ("/sys/fs/cgroup", "cgroup2", "nosuid,noexec,nodev,ro"),  # Runtimes read their limits here.
)

BindMount = tuple[str, str]  # A path on the host and one in the image.


def build_process(launch: Launch, request: Request, *, has_terminal: bool) -> dict[str, Any]:
    image = launch.image
    groups = [image.gid, *image.groups, *([0] if launch.needs_service_group else [])]
    held = CAPABILITIES if image.uid == 0 else ()
    environment = {
        "HOSTNAME": get_hostname(launch),
        TRUSTED_ADDRESSES_VARIABLE: f"127.0.0.1,{INBOUND_ADDRESS}",
        **image.environment,
        **request.environment,
    }
    return {
        "terminal": has_terminal,
        "user": {"uid": image.uid, "gid": image.gid, "additionalGids": groups, "umask": 0o022},
        "args": request.argv,
        "env": [f"{name}={value}" for name, value in environment.items()],
        "cwd": image.directory,
        "capabilities": {"bounding": CAPABILITIES, "effective": held, "permitted": held},
        "noNewPrivileges": not launch.new_privileges,
    }


def build_container(
    launch: Launch,
    process: dict[str, Any],
    root: str,
    namespaces: str,
    binds: Sequence[BindMount],
    pid_namespace: str = "",
) -> dict[str, Any]:
    """`namespaces` is the /proc directory of a process in the user and network namespaces."""
    uid, gid = launch.owner
    uid_mappings, gid_mappings = (
        [
            {"containerID": inside, "hostID": outside, "size": size}
            for inside, outside, size in list_mappings(uid, root_id)
        ]
        for root_id in (uid, gid)
    )
    mounts = [
        *((target, kind, kind, options) for target, kind, options in KERNEL_MOUNTS),
        *((target, "bind", source, "rbind") for source, target in binds),
    ]
    return {
        "ociVersion": "1.2.0",
        "process": process,
        "root": {"path": root},
        "hostname": get_hostname(launch),
        "mounts": [
            {"destination": target, "type": kind, "source": source, "options": options.split(",")}
            for target, kind, source, options in sorted(mounts)
        ],
        "linux": {
            "namespaces": [
                {"type": "user", "path": f"{namespaces}/ns/user"},
                {"type": "network", "path": f"{namespaces}/ns/net"},
                {"type": "pid", "path": pid_namespace},  # An empty path creates a namespace.
                *({"type": kind} for kind in ("mount", "ipc", "uts", "cgroup")),
            ],
            "uidMappings": uid_mappings,
            "gidMappings": gid_mappings,
            "sysctl": {"net.ipv4.ip_unprivileged_port_start": "0"},
            "maskedPaths": ["/proc/keys", "/sys/firmware"],
            "readonlyPaths": ["/proc/sys"],
            "seccomp": SECCOMP,
        },
    }


def get_hostname(launch: Launch) -> str:
    return launch.service_dir.rpartition("/")[2].replace("_", "-")[:63]
