"""A simulated developer machine that runs `stead` commands against the hosts of a lab."""

from __future__ import annotations

import json
import os
import re
import select
import shutil
import subprocess
import time
from collections.abc import Sequence
from enum import IntEnum
from pathlib import Path
from typing import Any

from supervisor.base import clock
from tests.support import forked
from tests.support.lab.lab import Lab
from tests.support.lab.server_builds import build_servers

APPLICATIONS = Path(__file__).with_name("applications")
VISITING_DIR = Path(__file__).with_name("visiting")
# A Git worktree that shares the main checkout's environment selects its own code with this.
SOURCE_PATH = list(filter(None, [os.environ.get("PYTHONPATH")]))


class Exit(IntEnum):
    """The exit codes of `stead`, as listed in docs/reference/environment.md."""

    USAGE = 2
    INVALID_INPUT = 3
    NOT_FOUND = 5
    CONFLICT = 6
    UNAVAILABLE = 7
    DENIED = 8
    SERVICE_FAILED = 11
    PROBLEM_FOUND = 12


class Laptop:
    """A developer's home directory, environment variables and git checkout of a project."""

    def __init__(self, lab: Lab, release: Path, home: Path, person: str = "ann") -> None:
        self.lab, self.home, self.folder, self._release = lab, home, home, release
        inherited_env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_", "GIT_"))
        }
        git_env = {
            f"GIT_{role}_{part}": person
            for role in ("AUTHOR", "COMMITTER")
            for part in ("NAME", "EMAIL")
        }
        stead_env = {
            "XDG_STATE_HOME": str(home / "data"),
            "STEAD_RELEASE": str(release),
            "STEAD_DEPLOYER": person,
        }
        self.env = {
            **inherited_env,
            **git_env,
            **stead_env,
            "PATH": f"{lab.folder / 'bin'}:{os.environ['PATH']}",
            "PYTHONPATH": os.pathsep.join([str(VISITING_DIR), *SOURCE_PATH]),
            "LAB_NETWORK": str(lab.network),
        }
        self.all_output = ""  # The output of all commands so far.
        self.uses_cached_servers = False
        self._program = [forked.STEAD]

    def _add_cached_servers(self) -> None:
        """Before the first build, provide the database servers that the project's files name."""
        root = self.home / "data/stead/root"
        if not self.uses_cached_servers or root.exists():
            return
        text = "".join(path.read_text() for path in self.folder.glob("**/*.toml"))
        if servers := [name for name in ("mariadb", "postgresql", "redis") if name in text]:
            root.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            subprocess.run(["cp", "-a", build_servers(self.folder.name, servers), root], check=True)

    def enter_lab_network(self) -> Laptop:
        """Run later commands inside the lab's network, where no package index is reachable."""
        self._program = [*self.lab.nsenter, forked.STEAD]
        self.env["no_proxy"] = self.env["NO_PROXY"] = "*"
        self.env["PYTHONPATH"] = os.pathsep.join(SOURCE_PATH)
        return self

    def create(self, application: str, extra_settings: str = "", *, name: str = "") -> Laptop:
        """Create a git repository with a sample application and a stead.toml for the lab's CA."""
        name = name or application
        self.folder = self.home / name
        shutil.copytree(APPLICATIONS / application, self.folder)
        ca_settings = (
            f'certificates = "{self.lab.authority.directory}"\n'
            f'certificates-trust = "{self.lab.authority.trust}"\n'
        )
        if "backup-at" not in extra_settings:
            # A scheduled backup during a test would become the newest one, which a restore uses.
            distant_hour = (time.gmtime(clock.wall()).tm_hour + 12) % 24
            extra_settings = f'backup-at = "0 {distant_hour} * * *"\n{extra_settings}'
        (self.folder / "stead.toml").write_text(f'name = "{name}"\n{ca_settings}{extra_settings}')
        self.git("init", "--quiet")
        self.commit()
        return self

    def clone(self, person: str) -> Laptop:
        """Return another user's laptop with a clone of the repository."""
        other = Laptop(self.lab, self._release, self.home.with_name(person), person)
        other.folder = other.home / self.folder.name
        self.git("clone", "--quiet", ".", str(other.folder))
        return other

    def git(self, *args: str) -> None:
        subprocess.run(
            ["git", *args], cwd=self.folder, env=self.env, check=True, capture_output=True
        )

    def commit(self, name: str = "", old: str = "", new: str = "") -> None:
        """Commit all files, optionally after replacing `old` with `new` in the file `name`.

        If `old` is empty, `new` is appended to the file.
        """
        if name:
            text = (self.folder / name).read_text()
            assert old in text
            (self.folder / name).write_text(text.replace(old, new) if old else text + new)
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message=change")

    def start(self, *args: str) -> subprocess.Popen[str]:
        """Start `stead` in its own process group, with stderr merged into stdout."""
        streams = {
            "stdin": subprocess.DEVNULL,
            "stdout": subprocess.PIPE,
            "stderr": subprocess.STDOUT,
        }
        return subprocess.Popen(
            [*self._program, *args],
            cwd=self.folder,
            env=self.env,
            text=True,
            start_new_session=True,
            **streams,
        )

    def run(
        self, *args: str, stdin: str = "", code: int | None = 0, program: Sequence[str] = ()
    ) -> subprocess.CompletedProcess[str]:
        """Run `stead`, check its exit code unless `code` is None, and return the result."""
        self._add_cached_servers()
        started_at = time.monotonic()
        result = subprocess.run(
            [*(program or self._program), *args],
            cwd=self.folder,
            env=self.env,
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
        )
        self.all_output += result.stderr + result.stdout
        print(f"$ stead {' '.join(args)}  # {time.monotonic() - started_at:.0f} s")
        print(result.stderr + result.stdout, flush=True)
        assert code in (None, result.returncode), result.stderr + result.stdout
        return result

    def run_on_terminal(self, *args: str, password: str = "", code: int = 0) -> str:
        """Run `stead` on a terminal, enter `password` or "y" at prompts, and return the output."""
        master_fd, slave_fd = os.openpty()
        streams, output = dict.fromkeys(("stdin", "stdout", "stderr"), slave_fd), ""
        with subprocess.Popen(
            ["setsid", "--ctty", "--wait", *self._program, *args],
            cwd=self.folder,
            env=self.env,
            **streams,
        ) as process:
            os.close(slave_fd)
            with open(master_fd, "r+b", buffering=0) as terminal:
                while process.poll() is None or select.select([terminal], [], [], 0)[0]:
                    if not select.select([terminal], [], [], 0.1)[0]:
                        continue
                    try:
                        output += terminal.read(4096).decode(errors="replace")
                    except OSError:  # The last process that wrote to the terminal has exited.
                        break
                    if re.search(r"(password |the secret |for confirmation).*: $", output):
                        terminal.write(f"{password}\n".encode())
                    elif output.endswith("[y/N]: "):
                        terminal.write(b"y\n")
                process.wait()
        print(f"$ stead {' '.join(args)}\n{output}", flush=True)
        assert process.returncode == code, output
        return output

    def stead(self, *args: str, **options: Any) -> str:
        """Run `stead` like `run`, and return its stderr followed by its stdout."""
        result = self.run(*args, **options)
        return result.stderr + result.stdout

    def json(self, *args: str, **options: Any) -> Any:
        """Run `stead` with --json, and return the parsed output."""
        return json.loads(self.run(*args, "--json", **options).stdout)


def format_host_options(hosts: list[str]) -> list[str]:
    """Return a --host option for each host."""
    return [f"--host={host}" for host in hosts]
