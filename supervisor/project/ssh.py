"""The system's `ssh`, with the person's configuration, agent and known hosts. All commands to one host share a connection."""

from __future__ import annotations

import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from getpass import getpass
from pathlib import Path
from typing import IO, Final

from hart.errors import EXIT_BUG, DeniedError, NotFoundError, SteadError, UnavailableError
from supervisor.project.project_file import Login

NO_CONNECTION: Final = 255  # the exit code of ssh itself
OPTIONS: Final = ("ConnectTimeout=10", "ServerAliveInterval=5", "ServerAliveCountMax=4", "ControlMaster=auto", "ControlPersist=30")
SUDO: Final = """
[ "$(id -u)" != 0 ] || { echo stead-rights root; exit; }
command -v sudo >/dev/null || { echo stead-rights none; exit; }
sudo -k -n true 2>/dev/null && echo stead-rights sudo || echo stead-rights password
"""


def on_terminal() -> bool:
    return sys.stdin is not None and sys.stdin.isatty()


class Ssh:
    """One host. `become_root` comes before commands of root."""

    def __init__(self, login: Login) -> None:
        if shutil.which("ssh") is None:
            raise NotFoundError("ssh", "is not on PATH", next="install the client of OpenSSH")
        self.login = login
        self._folder = tempfile.mkdtemp(prefix="stead-", dir="/tmp")  # the path of a socket has about 100 bytes; TMPDIR of macOS has 50
        self._sudo: tuple[str, ...] = ()
        self._password = b""

    def argv(self, command: Sequence[str], *options: str) -> list[str]:
        shared = [f"-o{each}" for each in (*OPTIONS, f"ControlPath={self._folder}/s")]
        return ["ssh", *shared, *(options or ["-T"]), *self.login.arguments, *([shlex.join(command)] if command else [])]

    def become_root(self) -> None:
        """Connect, and find out how. The password of sudo is asked for on a terminal. DeniedError, UnavailableError."""
        rights = self.run(SUDO, as_root=False).rpartition("stead-rights")[2].strip()
        if rights == "none":
            raise DeniedError(self.login.label, "has no sudo", next=f"install it, or log in as root@{self.login.label}")
        if rights == "sudo":
            self._sudo = ("sudo", "-n")
        elif rights == "password":
            refused = DeniedError(str(self.login), "needs a password for sudo", next="use a terminal, or NOPASSWD in /etc/sudoers.d")
            if not on_terminal():
                raise refused
            self._sudo, self._password = ("sudo", "-k", "-S", "-p", ""), f"{getpass(f'password of {self.login} for sudo: ')}\n".encode()
            try:
                self.run("true")
            except SteadError:
                raise DeniedError(str(self.login), "sudo has refused the password", next="try again") from None

    def start(self, command: Sequence[str], errors: IO[bytes], *, as_root: bool = True) -> subprocess.Popen[bytes]:
        """With pipes for its input and output."""
        argv = self.argv([*self._sudo, *command] if as_root else command)
        process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors)
        assert process.stdin is not None
        if as_root:
            process.stdin.write(self._password)  # sudo reads one line, and leaves the rest
        return process

    def run(self, script: str, *arguments: str, given: Path | None = None, as_root: bool = True) -> str:
        """The output of a script that reads the file `given`."""
        with tempfile.TemporaryFile() as errors, self.start(["sh", "-c", script, "sh", *arguments], errors, as_root=as_root) as process:
            assert process.stdin is not None
            assert process.stdout is not None
            with suppress(BrokenPipeError), process.stdin:  # its exit code has the reason
                if given is not None:
                    with given.open("rb") as file:
                        shutil.copyfileobj(file, process.stdin)
            output = process.stdout.read().decode(errors="replace")
            if process.wait() != 0:
                raise self.failure(process.returncode, errors)
        return output

    def attend(self, command: Sequence[str]) -> int:
        """Run a command of root with the input and output of this process; returns its exit code."""
        if on_terminal() and sys.stdout.isatty():
            sudo = ("sudo",) if self._password else self._sudo  # it asks by itself
            return subprocess.call(self.argv([*sudo, *command], "-t", "-oLogLevel=ERROR"))
        if not self._password:
            return subprocess.call(self.argv([*self._sudo, *command]))
        return subprocess.run(self.argv([*self._sudo, *command]), input=self._password, check=False).returncode  # its input is a terminal

    def failure(self, code: int, errors: IO[bytes]) -> SteadError:
        errors.seek(0)
        lines = [line.strip() for line in errors.read().decode(errors="replace").splitlines() if line.strip()]
        if code == EXIT_BUG:
            return SteadError(self.login.label, "\n".join(lines))
        if code != NO_CONNECTION and code >= 0 and lines:
            cause, _, following = "; ".join(lines[-3:]).rpartition("error: ")[2].partition("; next: ")
            return SteadError(self.login.label, cause, next=following)
        kind = DeniedError if any("Permission denied" in line or "Host key verification" in line for line in lines) else UnavailableError
        cause = lines[-1].removeprefix("ssh: ") if lines else "the connection was lost"
        return kind(self.login.label, cause, next=f"repeat the command when this works: ssh {' '.join(self.login.arguments)}")

    def close(self) -> None:
        if Path(self._folder, "s").exists():
            subprocess.run(self.argv([], "-O", "exit"), stdin=subprocess.DEVNULL, capture_output=True, check=False)
        shutil.rmtree(self._folder, ignore_errors=True)
