"""The data that is backed up as one unit, and the private files with which a host does that.

A project's data set has its application's files and all of its database servers. In a fleet, each
service is a data set of its own. The stored state calls the backup location `place`.
"""

from __future__ import annotations

import fcntl
import json
import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import asdict, replace

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from steadlib.errors import SteadError
from steadlib.files import make_dirs, write_atomic
from steadlib.linux.program import run_program
from supervisor.backups.data_directory import DataDirectory
from supervisor.backups.restic import Repository
from supervisor.client.local_root import ROOT
from supervisor.model.backups.backup_location import BackupPlace
from supervisor.model.backups.backup_state import (
    CREDENTIALS_FILE,
    HOST_PLACE,
    KEY_FILE,
    SSH_KEY_FILE,
    STATE_FILE,
    BackupState,
)

HOST_BACKUPS_DIR: Final = "backups"  # It has the repository of HOST_PLACE, and its key.
VERSION_TIMEOUT_S = 30.0  # This allows for a busy host.


class DataSet(Struct, frozen=True, kw_only=True):
    """The services whose data shares a repository.

    Attributes:
        name: The name of the repository at the backup location.
        directory: The root-only directory with the key, the state and any temporary copies.
        files_service: The service whose data directory is saved as it is, if there is one.
        servers: The name that a database server of each kind, such as "redis", would have.
        owner: The tag of this host's backups, if other hosts' data shares the repository.
    """

    name: str
    directory: Path
    files_service: str = ""
    servers: Mapping[str, str] = {}
    owner: str = ""

    @property
    def services(self) -> list[str]:
        return list(filter(None, (self.files_service, *self.servers.values())))

    def locate(self, service: str) -> DataDirectory:
        return DataDirectory.locate(self.directory, service)

    def access_file(self, name: str, value: str | None = None) -> str:
        """Return the contents of a private file, or "" if the file does not exist.

        If `value` is given, write it to the file first.
        """
        path = self.directory / name
        if value is not None:
            write_atomic(path, value.encode(), mode=0o600)
        return path.read_text() if path.exists() else ""

    def read_state(self) -> BackupState:
        return BackupState.from_wire(json.loads(self.access_file(STATE_FILE) or "{}"))

    def write_state(self, state: BackupState) -> None:
        self.access_file(STATE_FILE, json.dumps(asdict(state)))

    def update_state(self, **changes: Any) -> None:
        self.write_state(replace(self.read_state(), **changes))

    @contextmanager
    def lock(self) -> Iterator[None]:
        """Hold the backup lock, waiting while a backup is created, read or copied."""
        with (self.directory / "backup.lock").open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield

    def open_repository(self, place: str | None = None) -> Repository:
        """Return the restic repository at a location, by default the configured one."""
        if place is None:
            place = self.read_state().place
        if place == HOST_PLACE:
            address = str(self.directory / HOST_BACKUPS_DIR / "repository")
        else:
            address = BackupPlace.parse(place).get_repository_address(self.name)
        return Repository(
            program=find_restic(),
            address=address,
            password=self.access_file(KEY_FILE),
            project_dir=self.directory,
            credentials=json.loads(self.access_file(CREDENTIALS_FILE) or "{}"),
            owner=self.owner,
        )

    def configure_sftp(self, config: Mapping[str, str], host_keys: Sequence[str]) -> None:
        """Write the SSH settings for an SFTP server, which restic knows by the alias `backups`."""
        self.access_file("known_hosts", "".join(f"backups {key}\n" for key in host_keys))
        identity_options = {
            "HostKeyAlias": "backups",
            "UserKnownHostsFile": self.directory / "known_hosts",
            "IdentityFile": self.directory / SSH_KEY_FILE,
            "BatchMode": "yes",
        }
        timeouts = {"ConnectTimeout": 20, "ServerAliveInterval": 30}
        options = {**config, **identity_options, **timeouts}
        ssh_config = "".join(f"{name} {value}\n" for name, value in options.items())
        self.access_file("ssh_config", ssh_config)


def find_restic(*, oldest: tuple[int, int] | None = None) -> Path:
    """Return the host bundle's restic. A host that was installed without it may have its own.

    That one is passed over if its version is before `oldest`.
    """
    if package := InstalledTree(ROOT).find(Ident("stead", "backup")):
        return package.path / "bin/restic"
    program = shutil.which("restic")
    if program and (oldest is None or read_restic_version(program) >= oldest):
        return Path(program)
    try:
        return download_restic()
    except SteadError as error:
        error.cause += "; no recent restic is installed, so it had to be downloaded"
        error.next = "install Stead with install.sh, or install a recent restic"
        raise


def read_restic_version(program: str) -> tuple[int, int]:
    """Return the major and the minor version, or zeros if the program does not tell them."""
    output = run_program([program, "version"], timeout_s=VERSION_TIMEOUT_S).text
    match = re.match(r"restic (\d+)\.(\d+)", output)
    return (int(match[1]), int(match[2])) if match else (0, 0)


def download_restic() -> Path:
    """Return conda-forge's restic, which is downloaded on its first use."""
    from stead.bundle import tools  # This import is slow.

    directory = ROOT.path / "cache" / "tools"
    make_dirs(directory, mode=0o755)
    with (directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # Each service has its own worker.
        tool = tools.provide_tool("restic", tools.find_machine(), directory, ROOT.sources)
    return tool / "bin/restic"
