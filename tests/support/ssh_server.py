"""A real SSH server on which root reaches a test's supervisor, without any port or system file.

The client starts the server as its proxy command. The server runs in its own mount namespace, in
which /hab is the test's root, and which has the account and the directory that sshd needs.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import STEAD

SSHD = shutil.which("sshd")
needs_sshd = pytest.mark.skipif(
    SSHD is None or shutil.which("bwrap") is None,
    reason="needs sshd and bwrap: apt-get install openssh-server bubblewrap",
)
ACCOUNTS = "root:x:0:0::/:/bin/sh\nsshd:x:65534:65534::/:/bin/false\n"
SERVER_CONFIG = """\
HostKey {directory}/host_key
AuthorizedKeysFile {directory}/user_key.pub
StrictModes no
PasswordAuthentication no
"""
CLIENT_CONFIG = """\
ProxyCommand {directory}/server
IdentityFile {directory}/user_key
IdentitiesOnly yes
UserKnownHostsFile {directory}/known_hosts
"""


def write_script(path: Path, command: Sequence[object]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f'#!/bin/sh\nexec {shlex.join(map(str, command))} "$@"\n')
    path.chmod(0o755)


def build_server_command(directory: Path, root: Root) -> list[object]:
    command: list[object] = ["bwrap"]
    for path in Path("/").iterdir():
        if path.is_dir() and path.name not in ("hab", "run"):
            command += ["--dev-bind", path, path]
    command += ["--bind", root.path, "/hab", "--dir", "/run/sshd"]
    command += ["--ro-bind", directory / "passwd", "/etc/passwd"]
    return [*command, SSHD, "-i", "-f", directory / "sshd_config", "-E", directory / "sshd.log"]


def set_up_ssh(directory: Path, root: Root) -> str:
    """Return a PATH whose `ssh` reaches the supervisor of `root` under any host name."""
    write_script(directory / "bin/ssh", [shutil.which("ssh"), "-F", directory / "ssh_config"])
    write_script(directory / "server", build_server_command(directory, root))
    write_script(root.path / "bin/stead", STEAD)
    for name in ("host_key", "user_key"):
        command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(directory / name)]
        subprocess.run(command, check=True)
    (directory / "passwd").write_text(ACCOUNTS)
    (directory / "known_hosts").write_text(f"* {(directory / 'host_key.pub').read_text()}")
    (directory / "sshd_config").write_text(SERVER_CONFIG.format(directory=directory))
    (directory / "ssh_config").write_text(CLIENT_CONFIG.format(directory=directory))
    return f"{directory / 'bin'}{os.pathsep}{os.environ['PATH']}"
