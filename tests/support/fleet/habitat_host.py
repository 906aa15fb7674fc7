"""A sandboxed host on which tests can alternate between Chef Habitat's supervisor and Stead's.

The sandbox is a set of Linux namespaces with a private /hab and only a loopback network.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.waiting import DEADLINE_S, until

PROGRAMS = ("hab", "hab-sup", "hab-launch")
needs_habitat = [
    pytest.mark.slow,
    pytest.mark.skipif(
        not all(map(shutil.which, PROGRAMS)), reason="Habitat's own programs are not on PATH"
    ),
    pytest.mark.skipif(os.geteuid() != 0, reason="creating namespaces requires root"),
    pytest.mark.skipif(shutil.which("bwrap") is None, reason="bwrap is not on PATH"),
]
SHELL = "any/shell/1/20260101000000"  # Habitat requires an interpreter package for hooks.


class HabitatHost:
    """A running sandbox. `base` is the working directory and home directory of its commands."""

    def __init__(self, base: Path, init_pid: int, environ: Mapping[str, str]) -> None:
        self.base, self.hab, self.log = base, base / "hab", base / "log"
        self._init_pid, self._environ = init_pid, dict(environ)

    def _build_command(self, line: str) -> list[str]:
        return [
            "nsenter",
            "--target",
            str(self._init_pid),
            "--mount",
            "--net",
            "--pid",
            "bash",
            "-c",
            f"cd {self.base}\n{line}",
        ]

    def run(self, line: str, code: int = 0) -> str:
        """Run a shell command, check its exit code, and return its output."""
        result = subprocess.run(
            self._build_command(line),
            env=self._environ,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )
        output = result.stdout + result.stderr
        assert result.returncode == code, (
            f"{line}: exit code {result.returncode}\n{output}\n{self.tail()}"
        )
        return output

    def start(self, line: str) -> None:
        """Start a background command that writes to the log and exits with the sandbox."""
        with self.log.open("ab") as out:
            subprocess.Popen(
                self._build_command(f"{line} &"),
                env=self._environ,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
            ).wait()

    def start_habitat(self) -> None:
        self.start("hab sup run --no-color")
        self.until(
            "Habitat's supervisor responds",
            lambda: self.run("hab svc status >/dev/null 2>&1; echo $?") == "0\n",
        )

    def tail(self) -> str:
        return self.log.read_text("utf-8", "replace")[-6000:] if self.log.exists() else ""

    def until(self, what: str, condition: Callable[[], object]) -> None:
        until(what, condition, retry_on=(), interval_s=0.1, details=self.tail)

    def install_package(self, ident: str, files: Mapping[str, str]) -> None:
        """Install a package in a layout that both supervisors can read."""
        default_files = {
            "IDENT": f"{ident}\n",
            "TARGET": "x86_64-linux\n",
            "TYPE": "Standalone\n",
            "SVC_USER": "hab\n",
            "SVC_GROUP": "hab\n",
        }
        for name, text in {**default_files, **files}.items():
            file = self.hab / "pkgs" / ident / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)


def build_sandbox_command(base: Path) -> list[str]:
    """Return a bwrap command prefix for a sandbox with its own /hab, users, PIDs and network."""
    command = ["bwrap", "--tmpfs", "/"]
    for entry in sorted(Path("/").iterdir()):
        if entry.is_symlink():
            command += ["--symlink", str(entry.readlink()), str(entry)]
        elif entry.name not in ("hab", "proc"):
            command += ["--dev-bind", str(entry), str(entry)]
    for name, line in (("passwd", "hab:x:4242:4242::/:/bin/sh"), ("group", "hab:x:4242:")):
        other_entries = [
            entry
            for entry in Path("/etc", name).read_text().splitlines()
            if not entry.startswith("hab:")
        ]
        (base / name).write_text("\n".join([*other_entries, line, ""]))
        command += ["--bind", str(base / name), f"/etc/{name}"]
    return [
        *command,
        "--proc",
        "/proc",
        "--bind",
        str(base / "hab"),
        "/hab",
        "--unshare-net",
        "--unshare-pid",
        "--cap-add",
        "ALL",
    ]


@contextmanager
def habitat_host(base: Path) -> Iterator[HabitatHost]:
    (base / "hab").mkdir()
    programs = {name: str(shutil.which(name)) for name in PROGRAMS}
    environ = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(base),
        "NO_COLOR": "1",
        "HAB_LICENSE": "accept-no-persist",
        "HAB_NONINTERACTIVE": "true",
        "HAB_INTERPRETER_IDENT": SHELL.rsplit("/", 2)[0],
        "HAB_LAUNCH_BINARY": programs["hab-launch"],
        "HAB_SUP_BINARY": programs["hab-sup"],
    }
    command = [
        *build_sandbox_command(base),
        "--die-with-parent",
        "bash",
        "-c",
        "echo ready; exec sleep infinity",
    ]
    process = subprocess.Popen(
        command, cwd=base, env=environ, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True
    )
    try:
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        init_pid = int(
            Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()[0]
        )
        host = HabitatHost(base, init_pid, environ)
        host.install_package(SHELL, {})
        yield host
    finally:
        process.kill()
        process.communicate()
