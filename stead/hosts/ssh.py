"""Run commands on a host with the system's `ssh` client.

The user's SSH configuration, agent and known hosts apply. All commands to the same host share one
connection.
"""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Sequence
from contextlib import suppress
from getpass import getpass
from pathlib import Path
from typing import IO, Final

from stead.hosts.login import Login
from stead.hosts.ssh_arguments import choose_options, encode_command
from steadlib.errors import EXIT_BUG, DeniedError, NotFoundError, SteadError, UnavailableError
from steadlib.limits import COPY_CHUNK_SIZE

EXIT_SSH_ERROR: Final = 255  # The exit code that ssh uses for its own errors.
# This script prints how the user can become root and, if sudo refuses, the reason. It must tell a
# user who needs a password from one who may not use sudo at all. `sudo true` fails in the same way
# for both, because it asks for the password first. `sudo -v` rejects an unauthorized user at once,
# so if the two commands print different messages, the user is not allowed to use sudo.
SUDO_PROBE_SCRIPT: Final = """
report() { echo "stead-rights $*"; exit; }
[ "$(id -u)" != 0 ] || report root
command -v sudo >/dev/null || report none
last_line() { printf '%s\\n' "$1" | tail -n 1; }
output=$(sudo -k -n true 2>&1) && report sudo
reason=$(last_line "$output")
output=$(sudo -k -n -v 2>&1) || [ "$(last_line "$output")" = "$reason" ] || report refused "$(last_line "$output")"
report password "$reason"
"""  # noqa: E501
# The script's output, such as `stead-rights password sudo: a password is required`.
PROBE_RESULT: Final = re.compile(r"stead-rights (?P<method>\w+) ?(?P<reason>[^\r\n]*)")
# Hosts may be contacted in parallel, and they share one terminal.
PROMPT_LOCK: Final = threading.Lock()


def is_interactive() -> bool:
    return sys.stdin is not None and sys.stdin.isatty()


def can_prompt() -> bool:
    """Return whether a user can type a password, even if standard input carries data."""
    if is_interactive():
        return True
    with suppress(OSError), Path("/dev/tty").open("rb"):
        return sys.stderr.isatty()
    return False


def read_config(login: Login) -> dict[str, str]:
    """Return the user's effective SSH configuration for a host.

    An invalid configuration file is ignored here, because the login reports it.
    """
    # On Debian, BatchMode gives ServerAliveInterval a default that would look like the user's
    # choice.
    argv = ["ssh", "-G", "-T", "-oBatchMode=no", *login.ssh_arguments]
    output = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, check=False).stdout
    settings = (line.partition(" ") for line in output.decode(errors="replace").splitlines())
    return {name: value for name, _, value in settings}


def forward_input(pipe: int, initial_data: bytes) -> None:
    """Write `initial_data` and then this process's standard input to a pipe, and close the pipe."""
    data = initial_data
    with suppress(OSError):
        while data:
            written = os.write(pipe, data)
            data = data[written:]
            if not data:
                data = os.read(0, COPY_CHUNK_SIZE)
    os.close(pipe)


class Ssh:
    """An SSH connection to one host. Call `become_root` before running commands as root."""

    def __init__(self, login: Login) -> None:
        if shutil.which("ssh") is None:
            raise NotFoundError("ssh", "is not on PATH", next="install the OpenSSH client")
        self.login = login
        self.shown_name = login.label  # A fleet replaces this with the host's name in its ring.
        self._config = read_config(login)
        # Use /tmp because socket paths are limited to about 100 bytes, and TMPDIR on macOS takes up
        # 50.
        self._socket_dir = tempfile.mkdtemp(prefix="stead-", dir="/tmp")
        self._sudo_prefix: tuple[str, ...] = ()
        self._password = b""

    def build_argv(self, command: Sequence[str], *options: str) -> list[str]:
        """Return the `ssh` command line for a remote command. The default option is `-T`."""
        shared_options = choose_options(self._config, f"{self._socket_dir}/s")
        command_line = ["ssh", *shared_options, *(options or ["-T"]), *self.login.ssh_arguments]
        if command:
            command_line.append(encode_command(command))
        return command_line

    def find_direct_address(self) -> str:
        """Return the name or address at which this machine reaches the host's own ports.

        Return "" if SSH goes through a jump host, a proxy command or a forwarded port.
        """
        config = self._config
        if any(config.get(option, "none") != "none" for option in ("proxyjump", "proxycommand")):
            return ""
        port = config.get("port", "22")
        # The variable's last field is the port at which the connection has arrived.
        if port != "22" and self.run("echo $SSH_CONNECTION", as_root=False).split()[-1:] != [port]:
            return ""
        return config.get("hostname", "")

    def resolve_ipv4(self) -> str:
        """Return the IPv4 address of the host's name on this machine, or "" if it has none."""
        try:
            return socket.gethostbyname(self._config.get("hostname", self.login.host))
        except OSError, UnicodeError:
            return ""

    def become_root(self) -> None:
        """Connect to the host and determine how to run commands as root.

        Prompt on the terminal if sudo needs a password. Raise DeniedError if access is refused, or
        UnavailableError if the host is unreachable.
        """
        access_method, reason = self._probe(terminal_option="-T")  # Use no terminal.
        if access_method == "none":
            raise DeniedError(
                self.login.label,
                "sudo is not installed",
                next=f"install sudo, or log in as root@{self.login.label}",
            )
        if access_method == "refused":
            remedy = (
                "allow this user to run all commands in /etc/sudoers.d, or log in as "
                f"root@{self.login.label}"
            )
            raise DeniedError(str(self.login), f"is not allowed to use sudo: {reason}", next=remedy)
        if access_method == "sudo":
            self._sudo_prefix = ("sudo", "-n")
        elif access_method == "password":
            if self._differs_on_terminal(access_method, reason):
                remedy = (
                    "add `Defaults:USER !requiretty` to /etc/sudoers.d, replacing USER with this "
                    "user's name"
                )
                raise DeniedError(
                    str(self.login), f"can use sudo only from a terminal: {reason}", next=remedy
                )
            self._ask_password()

    def _probe(self, terminal_option: str) -> tuple[str, str]:
        """Run `SUDO_PROBE_SCRIPT` and return the access method and sudo's message.

        The method is "root", "sudo" (no password needed), "password", "refused" or "none" (sudo is
        not installed).
        """
        argv = self.build_argv(["sh", "-c", SUDO_PROBE_SCRIPT], terminal_option)
        with tempfile.TemporaryFile() as stderr_file:
            result = subprocess.run(
                argv,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=stderr_file,
                check=False,
            )
            if result.returncode == EXIT_SSH_ERROR or result.returncode < 0:
                raise self.build_error(result.returncode, stderr_file)
            if report := PROBE_RESULT.search(result.stdout.decode(errors="replace")):
                return report["method"], report["reason"]
            stderr_file.seek(0)
            raw_output = result.stdout.strip() or stderr_file.read()
            output = " ".join(raw_output.decode(errors="replace").split())[-300:]
        cause = f"accepts the login, but does not run commands (exit code {result.returncode})"
        remedy = "log in as a user who has a shell and no forced command"
        raise DeniedError(str(self.login), f"{cause}: {output}" if output else cause, next=remedy)

    def _differs_on_terminal(self, access_method: str, reason: str) -> bool:
        """Return whether sudo responds differently on a terminal, as it does with `requiretty`."""
        try:
            return self._probe("-tt") != (access_method, reason)
        except SteadError:  # sshd may refuse to allocate a terminal.
            return False

    def _ask_password(self) -> None:
        if not can_prompt():
            raise DeniedError(
                str(self.login),
                "needs a password for sudo",
                next="run the command in a terminal, or configure NOPASSWD in /etc/sudoers.d",
            )
        with PROMPT_LOCK:
            password = getpass(f"sudo password for {self.login}: ")
        # These options make sudo always read the password from stdin, without a prompt.
        self._sudo_prefix = ("sudo", "-k", "-S", "-p", "")
        self._password = f"{password}\n".encode()
        try:
            self.run("true")
        except UnavailableError:
            raise
        except SteadError as error:
            cause = f"sudo rejected the password or the command: {error.cause}"
            raise DeniedError(
                str(self.login),
                cause,
                next="try again; this user must be allowed to run all commands",
            ) from None

    def start(
        self, command: Sequence[str], stderr_file: IO[bytes], *, as_root: bool = True
    ) -> subprocess.Popen[bytes]:
        """Start a remote command with pipes for its stdin and stdout."""
        argv = self.build_argv([*self._sudo_prefix, *command] if as_root else command)
        process = subprocess.Popen(
            argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr_file
        )
        assert process.stdin is not None
        if as_root:
            # sudo consumes only the first line and leaves the rest for the command.
            process.stdin.write(self._password)
        return process

    def run(
        self, script: str, *arguments: str, given: Path | None = None, as_root: bool = True
    ) -> str:
        """Run a shell script and return its output.

        `given` is an optional file to send as stdin.
        """
        with (
            tempfile.TemporaryFile() as stderr_file,
            self.start(
                ["sh", "-c", script, "sh", *arguments], stderr_file, as_root=as_root
            ) as process,
        ):
            assert process.stdin is not None
            assert process.stdout is not None
            # If the script exits early, its exit code reports the failure.
            with suppress(BrokenPipeError), process.stdin:
                if given is not None:
                    with given.open("rb") as file:
                        shutil.copyfileobj(file, process.stdin)
            output = process.stdout.read().decode(errors="replace")
            if process.wait() != 0:
                raise self.build_error(process.returncode, stderr_file)
        return output

    def run_attached(self, command: Sequence[str]) -> int:
        """Run a command as root with this process's stdin and stdout, and return its exit code."""
        if is_interactive() and sys.stdout.isatty():
            # On a terminal, sudo prompts for the password itself.
            sudo = ("sudo",) if self._password else self._sudo_prefix
            options = ["-t"]
            # At this default log level, OpenSSH prints a message when the session closes.
            if self._config.get("loglevel") == "INFO":
                options.append("-oLogLevel=ERROR")
            return subprocess.call(self.build_argv([*sudo, *command], *options))
        if not self._password:
            return subprocess.call(self.build_argv([*self._sudo_prefix, *command]))
        read_fd, write_fd = os.pipe()
        threading.Thread(target=forward_input, args=(write_fd, self._password), daemon=True).start()
        try:
            return subprocess.call(self.build_argv([*self._sudo_prefix, *command]), stdin=read_fd)
        finally:
            os.close(read_fd)

    def relay(self, client: socket.socket, remote_port: int) -> None:
        """Connect a local socket to a loopback port of the host, until either side closes it."""
        argv = self.build_argv([], "-W", f"127.0.0.1:{remote_port}")
        fd = client.fileno()
        subprocess.run(argv, stdin=fd, stdout=fd, stderr=subprocess.DEVNULL, check=False)

    def build_error(self, code: int, stderr_file: IO[bytes]) -> SteadError:
        """Return the error for a failed `ssh` process, based on its exit code and stderr."""
        stderr_file.seek(0)
        lines = [
            line.strip()
            for line in stderr_file.read().decode(errors="replace").splitlines()
            if line.strip()
        ]
        if code == EXIT_BUG:  # Stead crashed on the host, so keep the whole traceback.
            return SteadError(self.login.label, "\n".join(lines))
        if code != EXIT_SSH_ERROR and code >= 0 and lines:
            return SteadError(self.login.label, "; ".join(lines[-3:]), exit_code=code)
        error_class = (
            DeniedError
            if any("Permission denied" in line or "Host key verification" in line for line in lines)
            else UnavailableError
        )
        cause = lines[-1].removeprefix("ssh: ") if lines else "the connection was lost"
        return error_class(
            self.login.label,
            cause,
            next=self.login.login_advice,
            exit_code=code,
        )

    def close(self) -> None:
        if Path(self._socket_dir, "s").exists():
            subprocess.run(
                self.build_argv([], "-O", "exit"),
                stdin=subprocess.DEVNULL,
                capture_output=True,
                check=False,
            )
        shutil.rmtree(self._socket_dir, ignore_errors=True)
