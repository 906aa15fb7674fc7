"""A minimal container runtime that unpacks an image and runs it as PID 1 in new namespaces."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

START_SCRIPT = """
root=$1; user=$2; shift 2
ip link set lo up
mount -t proc proc "$root/proc"
mount -t tmpfs -o mode=755 tmpfs "$root/dev"
for device in null:3 zero:5 full:7 random:8 urandom:9; do mknod -m 666 "$root/dev/${device%:*}" c 1 "${device#*:}"; done
exec chroot --userspec="$user" --groups= "$root" /usr/bin/env -i "$@"
"""  # noqa: E501


def find_container_obstacle() -> str:
    """Return the reason why containers cannot run here, or an empty string if they can."""
    missing = [
        name for name in ("unshare", "nsenter", "ip", "chroot") if shutil.which(name) is None
    ]
    if os.geteuid() != 0 or missing:
        return f"needs root and {', '.join(missing) or 'namespaces'}"
    probe = subprocess.run(
        ["unshare", "--net", "--pid", "--mount", "--ipc", "--uts", "--fork", "true"],
        capture_output=True,
        check=False,
    )
    return "" if probe.returncode == 0 else "needs namespaces"


class Container:
    """A container whose root file system is unpacked from an image archive."""

    def __init__(self, archive: Path, work: Path) -> None:
        layout, self.root = work / "layout", work / "rootfs"
        for directory in (layout, self.root):
            directory.mkdir(parents=True)
        subprocess.run(["tar", "-xf", archive, "-C", layout], check=True)
        (index,) = json.loads((layout / "manifest.json").read_text())
        for layer in index["Layers"]:
            subprocess.run(["tar", "-xzpf", layout / layer, "-C", self.root], check=True)
        self.config: dict[str, Any] = json.loads((layout / index["Config"]).read_text())["config"]

    def start(
        self, environment: Mapping[str, str], output: Path, *, user: str = ""
    ) -> subprocess.Popen[bytes]:
        """Start the container, and return the `unshare` process that is the parent of its PID 1."""
        argv = [
            *self.config["Env"],
            *(f"{name}={value}" for name, value in environment.items()),
            *self.config["Entrypoint"],
        ]
        namespaces = [
            "unshare",
            "--net",
            "--pid",
            "--mount",
            "--ipc",
            "--uts",
            "--fork",
            "--kill-child",
        ]
        with output.open("wb") as stream:
            return subprocess.Popen(
                [
                    *namespaces,
                    "sh",
                    "-ec",
                    START_SCRIPT,
                    "sh",
                    self.root,
                    user or self.config["User"],
                    *argv,
                ],
                stdout=stream,
                stderr=stream,
            )

    def get_init_pid(self, unshare: subprocess.Popen[bytes]) -> int:
        """Return the host's PID for the container's PID 1."""
        return int(Path(f"/proc/{unshare.pid}/task/{unshare.pid}/children").read_text().split()[0])

    def run(self, pid: int, *argv: str) -> subprocess.CompletedProcess[str]:
        """Run a command inside the container, as `podman exec` does."""
        uid, gid = self.config["User"].split(":")
        enter = [
            "nsenter",
            "--target",
            str(pid),
            "--net",
            "--pid",
            "--mount",
            "--ipc",
            "--uts",
            "--root",
            "--wd",
            "--setuid",
            uid,
            "--setgid",
            gid,
        ]
        return subprocess.run(
            [*enter, "/usr/bin/env", "-i", *self.config["Env"], *argv],
            capture_output=True,
            text=True,
            check=False,
        )
