"""Obtain the access to a backup location that the user's machine passes on to the hosts."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from stead.hosts.login import Login
from stead.hosts.ssh import Ssh, read_config
from steadlib.errors import SteadError
from steadlib.linux.program import run_program
from supervisor.model.backups.backup_location import BackupPlace

# These are read from STEAD_BACKUP_* variables. The user's own AWS_* credentials are not used
# because they grant much broader access.
BUCKET_CREDENTIAL_NAMES: Final = ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "DEFAULT_REGION")
BUCKET_ADVICE: Final = (
    "set STEAD_BACKUP_DEFAULT_REGION to the bucket's region, and if the host has no access to the "
    "bucket, also STEAD_BACKUP_ACCESS_KEY_ID and STEAD_BACKUP_SECRET_ACCESS_KEY"
)
READ_HOST_KEYS: Final = "cat /etc/ssh/ssh_host_*_key.pub"
AUTHORIZE_KEY_SCRIPT: Final = """
set -e
umask 077
mkdir -p .ssh "$1"
grep -qF "$2" .ssh/authorized_keys 2>/dev/null || printf '\\nrestrict,command="internal-sftp" %s\\n' "$2" >> .ssh/authorized_keys
"""  # noqa: E501


def read_bucket_credentials() -> dict[str, str]:
    return {
        f"AWS_{name}": value
        for name in BUCKET_CREDENTIAL_NAMES
        if (value := os.environ.get(f"STEAD_BACKUP_{name}"))
    }


def create_ssh_key(path: Path, name: str) -> str:
    """Create a key pair for an SFTP server unless it exists, and return its public key."""
    if not path.with_suffix(".pub").exists():
        path.unlink(missing_ok=True)
        options = ["-q", "-t", "ed25519", "-N", "", "-C", f"stead-backup-{name}"]
        if not (result := run_program(["ssh-keygen", *options, "-f", path])).ok:
            raise SteadError("ssh-keygen", result.reason)
    return path.with_suffix(".pub").read_text().strip()


class SftpServer:
    """The user's own SSH login on a backup server, with which it admits the hosts."""

    def __init__(self, location: BackupPlace) -> None:
        self._path, self._ssh = location.path, Ssh(Login.parse(location.login))

    @property
    def config(self) -> dict[str, str]:
        """The SSH settings with which a host reaches the server."""
        ssh_config = read_config(self._ssh.login)
        return {name: ssh_config[name] for name in ("hostname", "port", "user")}

    def read_host_keys(self) -> list[str]:
        # Keep the type and the base64 data of each public key, which always starts with AAAA.
        lines = self._ssh.run(READ_HOST_KEYS, as_root=False).splitlines()
        return [" ".join(line.split()[:2]) for line in lines if " AAAA" in line]

    def authorize(self, public_key: str) -> None:
        """Let the holder of a key use SFTP, and nothing else."""
        self._ssh.run(AUTHORIZE_KEY_SCRIPT, self._path, public_key, as_root=False)

    def close(self) -> None:
        self._ssh.close()
