"""A host for Habitat's own supervisor and Stead's, one after the other: namespaces with loopback
only, and a /hab of its own.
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
    pytest.mark.skipif(os.geteuid() != 0, reason="only root makes namespaces"),
    pytest.mark.skipif(
        shutil.which("bwrap") is None, reason="bwrap makes the namespaces, and is not on PATH"
    ),
]
SHELL = "any/shell/1/20260101000000"  # Habitat wants a package for the interpreter of hooks


class HabitatHost:
    """Commands are typed in `base`, which is the home directory too."""

    def __init__(self, base: Path, first: int, environ: Mapping[str, str]) -> None:
        self.base, self.hab, self.log = base, base / "hab", base / "log"
        self._first, self._environ = first, dict(environ)

    def _words(self, line: str) -> list[str]:
        return [
            "nsenter",
            "--target",
            str(self._first),
            "--mount",
            "--net",
            "--pid",
            "bash",
            "-c",
            f"cd {self.base}\n{line}",
        ]

    def run(self, line: str, code: int = 0) -> str:
        """Type a line, wait for its end, and return what it printed."""
        done = subprocess.run(
            self._words(line),
            env=self._environ,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )
        printed = done.stdout + done.stderr
        assert done.returncode == code, (
            f"{line}: exit code {done.returncode}\n{printed}\n{self.tail()}"
        )
        return printed

    def start(self, line: str) -> None:
        """Type a line in another terminal, whose output goes to the log. The end of the namespaces
        ends it.
        """
        with self.log.open("ab") as out:
            subprocess.Popen(
                self._words(f"{line} &"),
                env=self._environ,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
            ).wait()

    def start_habitat(self) -> None:
        self.start("hab sup run --no-color")
        self.until(
            "Habitat's supervisor answers",
            lambda: self.run("hab svc status >/dev/null 2>&1; echo $?") == "0\n",
        )

    def tail(self) -> str:
        return self.log.read_text("utf-8", "replace")[-6000:] if self.log.exists() else ""

    def until(self, what: str, true: Callable[[], object]) -> None:
        until(what, true, retry_on=(), interval_s=0.1, details=self.tail)

    def lay(self, ident: str, files: Mapping[str, str]) -> None:
        """Install a package as both supervisors find it."""
        usual = {
            "IDENT": f"{ident}\n",
            "TARGET": "x86_64-linux\n",
            "TYPE": "Standalone\n",
            "SVC_USER": "hab\n",
            "SVC_GROUP": "hab\n",
        }
        for name, text in {**usual, **files}.items():
            file = self.hab / "pkgs" / ident / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)


def namespaces(base: Path) -> list[str]:
    """The command that runs another one in a copy of this system with its own /hab, users and
    network. Its child is process 1 there.
    """
    words = ["bwrap", "--tmpfs", "/"]
    for entry in sorted(Path("/").iterdir()):
        if entry.is_symlink():
            words += ["--symlink", str(entry.readlink()), str(entry)]
        elif entry.name not in ("hab", "proc"):
            words += ["--dev-bind", str(entry), str(entry)]
    for name, line in (("passwd", "hab:x:4242:4242::/:/bin/sh"), ("group", "hab:x:4242:")):
        kept = [
            entry
            for entry in Path("/etc", name).read_text().splitlines()
            if not entry.startswith("hab:")
        ]
        (base / name).write_text("\n".join([*kept, line, ""]))
        words += ["--bind", str(base / name), f"/etc/{name}"]
    return [
        *words,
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
    inside = [
        *namespaces(base),
        "--die-with-parent",
        "bash",
        "-c",
        "echo ready; exec sleep infinity",
    ]
    process = subprocess.Popen(
        inside, cwd=base, env=environ, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True
    )
    try:
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        first = int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()[0])
        host = HabitatHost(base, first, environ)
        host.lay(SHELL, {})
        yield host
    finally:
        process.kill()
        process.communicate()
