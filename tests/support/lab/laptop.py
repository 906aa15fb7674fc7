"""A person's machine with the folder of an application, from which the hosts of a lab are
reached.
"""

from __future__ import annotations

import json
import os
import re
import select
import shutil
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from supervisor.base import clock
from tests.support import forked
from tests.support.lab.lab import Lab
from tests.support.paths import PROJECT
from tests.support.scramble import unscramble

APPLICATIONS = PROJECT / "tests/stead/project/applications"


class Laptop:
    def __init__(self, lab: Lab, release: Path, home: Path, person: str = "ann") -> None:
        self.lab, self.home, self.folder, self._release = lab, home, home, release
        kept = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_", "GIT_"))
        }
        git = {
            f"GIT_{role}_{part}": person
            for role in ("AUTHOR", "COMMITTER")
            for part in ("NAME", "EMAIL")
        }
        own = {
            "XDG_STATE_HOME": str(home / "data"),
            "STEAD_RELEASE": str(release),
            "STEAD_DEPLOYER": person,
        }
        self.env = {**kept, **git, **own, "PATH": f"{lab.folder / 'bin'}:{os.environ['PATH']}"}
        self.said = ""  # by all commands
        self._program = [forked.STEAD]

    def reach_the_lab(self) -> Laptop:
        """Commands run in the network of the hosts, and no longer reach a package index."""
        self._program = [*self.lab.nsenter, forked.STEAD]
        self.env["no_proxy"] = self.env["NO_PROXY"] = "*"
        return self

    def create(self, application: str, more: str = "") -> Laptop:
        """A repository with an application, and a file that names the authority of the lab."""
        self.folder = self.home / application
        shutil.copytree(APPLICATIONS / application, self.folder)
        authority = (
            f'certificates = "{self.lab.authority.directory}"\n'
            f'certificates-trust = "{self.lab.authority.trust}"\n'
        )
        if "backup-at" not in more:
            # A scheduled backup during a test would become the newest one, which a restore uses.
            distant_hour = (time.gmtime(clock.wall()).tm_hour + 12) % 24
            more = f'backup-at = "0 {distant_hour} * * *"\n{more}'
        (self.folder / "stead.toml").write_text(f'name = "{application}"\n{authority}{more}')
        self.git("init", "--quiet")
        self.commit()
        return self

    def clone(self, person: str) -> Laptop:
        """Another person's."""
        other = Laptop(self.lab, self._release, self.home.with_name(person), person)
        other.folder = other.home / self.folder.name
        self.git("clone", "--quiet", ".", str(other.folder))
        return other

    def git(self, *words: str) -> None:
        subprocess.run(
            ["git", *words], cwd=self.folder, env=self.env, check=True, capture_output=True
        )

    def commit(self, name: str = "", old: str = "", new: str = "") -> None:
        """All files, after a change in one."""
        if name:
            text = (self.folder / name).read_text()
            assert old in text
            (self.folder / name).write_text(text.replace(old, new) if old else text + new)
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message=change")

    def start(self, *words: str) -> subprocess.Popen[str]:
        """With a process group of its own, and all output in one pipe."""
        streams = {
            "stdin": subprocess.DEVNULL,
            "stdout": subprocess.PIPE,
            "stderr": subprocess.STDOUT,
        }
        return subprocess.Popen(
            [*self._program, *words],
            cwd=self.folder,
            env=self.env,
            text=True,
            start_new_session=True,
            **streams,
        )

    def run(
        self, *words: str, given: str = "", code: int = 0, program: Sequence[str] = ()
    ) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            [*(program or self._program), *words],
            cwd=self.folder,
            env=self.env,
            input=given,
            capture_output=True,
            text=True,
            check=False,
        )
        done.stdout, done.stderr = unscramble(done.stdout), unscramble(done.stderr)
        self.said += done.stderr + done.stdout
        print(f"$ stead {' '.join(words)}\n{done.stderr}{done.stdout}", flush=True)
        assert done.returncode == code, done.stderr + done.stdout
        return done

    def on_terminal(self, *words: str, password: str = "", code: int = 0) -> str:
        """All that a terminal shows, on which a person types the password whenever it is asked
        for.
        """
        ours, theirs = os.openpty()
        streams, shown = dict.fromkeys(("stdin", "stdout", "stderr"), theirs), ""
        with subprocess.Popen(
            ["setsid", "--ctty", "--wait", *self._program, *words],
            cwd=self.folder,
            env=self.env,
            **streams,
        ) as process:
            os.close(theirs)
            with open(ours, "r+b", buffering=0) as terminal:
                while process.poll() is None or select.select([terminal], [], [], 0)[0]:
                    if not select.select([terminal], [], [], 0.1)[0]:
                        continue
                    try:
                        shown += unscramble(terminal.read(4096).decode(errors="replace"))
                    except OSError:  # its last writer has ended
                        break
                    if re.search(r"password .*: $", shown):
                        terminal.write(f"{password}\n".encode())
                process.wait()
        print(f"$ stead {' '.join(words)}\n{shown}", flush=True)
        assert process.returncode == code, shown
        return shown

    def stead(self, *words: str, **how: Any) -> str:
        """All that it prints."""
        done = self.run(*words, **how)
        return done.stderr + done.stdout

    def json(self, *words: str, **how: Any) -> Any:
        return json.loads(self.run(*words, "--json", **how).stdout)


def naming(hosts: list[str]) -> list[str]:
    return [f"--host={host}" for host in hosts]
