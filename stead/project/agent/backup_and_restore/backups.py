"""Agent operations that manage the key, location and state of a project's backups.

A project is identified by `service`, the name of its application's service. Backups are created by
`backup_job.py`. Restores are prepared by `staging.py` and applied by `cutover.py`.

In requests and in the stored state, the backup location is called `place`.
"""

from __future__ import annotations

import fcntl
import json
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from msgspec.structs import asdict, replace

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from stead.hosts.agent.channel import Channel
from stead.hosts.agent.commands import pack
from stead.hosts.operations import Pack
from stead.project.agent.backup_and_restore.restic import Repository
from stead.project.agent.projects import ROOT, ensure_project_dir
from stead.project.agent_protocol import operations
from stead.project.agent_protocol.replies import BackupStatus
from stead.project.backups.backup_catalog import ListedBackup, describe_backup
from stead.project.backups.backup_location import BackupPlace
from steadlib.errors import SteadError
from steadlib.files import write_atomic
from steadlib.linux.program import run_program
from supervisor.base import clock
from supervisor.features.projects.backup_state import BackupState


def access_private_file(service: str, name: str, value: str | None = None) -> str:
    """Return the contents of a root-only project file, or "" if the file does not exist.

    If `value` is given, write it to the file first.
    """
    path = ensure_project_dir(service) / name
    if value is not None:
        write_atomic(path, value.encode(), mode=0o600)
    return path.read_text() if path.exists() else ""


def store_or_get_backup_key(request: operations.BackupKey) -> str:
    """Return the backup key, after storing the key in the request if there is one."""
    return access_private_file(request.service, "backup.key", request.key)


def get_database_password(request: operations.GetDatabasePassword) -> str:
    """Return the project's database password, and generate it on first use."""
    if password := access_private_file(request.service, "database.password"):
        return password
    return access_private_file(request.service, "database.password", secrets.token_hex(32))


def set_backup_login(request: operations.SetBackupLogin) -> str:
    """Configure SSH access to the SFTP backup server and return this host's public key."""
    key = ensure_project_dir(request.service) / "id_ed25519"
    if not key.with_suffix(".pub").exists():
        key.unlink(missing_ok=True)
        comment = f"stead-backup-{request.service}"
        result = run_program(
            ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", comment, "-f", key]
        )
        if not result.ok:
            raise SteadError("ssh-keygen", result.reason)
    # The SSH options and the restic command refer to the server by the alias `backups`.
    access_private_file(
        request.service,
        "known_hosts",
        "".join(f"backups {host_key}\n" for host_key in request.host_keys),
    )
    identity_options = {
        "HostKeyAlias": "backups",
        "UserKnownHostsFile": key.with_name("known_hosts"),
        "IdentityFile": key,
        "BatchMode": "yes",
    }
    timeouts = {"ConnectTimeout": 20, "ServerAliveInterval": 30}
    options = {**request.config, **identity_options, **timeouts}
    ssh_config = "".join(f"{name} {value}\n" for name, value in options.items())
    access_private_file(request.service, "ssh_config", ssh_config)
    return key.with_suffix(".pub").read_text().strip()


def open_repository(service: str, place: str | None = None) -> Repository:
    """Return the project's restic repository at a location, by default the configured one."""
    backup_package = InstalledTree(ROOT).get(Ident("stead", "backup"))
    if place is None:
        place = read_state(service).place
    return Repository(
        program=backup_package.path / "bin/restic",
        address=BackupPlace.parse(place).get_repository_address(service),
        password=access_private_file(service, "backup.key"),
        project_dir=ensure_project_dir(service),
        credentials=json.loads(access_private_file(service, "credentials.json") or "{}"),
    )


def read_state(service: str) -> BackupState:
    return BackupState.from_wire(json.loads(access_private_file(service, "backup.json") or "{}"))


def write_state(service: str, state: BackupState) -> None:
    access_private_file(service, "backup.json", json.dumps(asdict(state)))


def update_state(service: str, **changes: Any) -> None:
    write_state(service, replace(read_state(service), **changes))


def get_backup_status(request: operations.GetBackupStatus) -> BackupStatus:
    """Return the stored state, with the fields that old clients reject in a separate place."""
    extra = asdict(read_state(request.service))
    state = {name: extra.pop(name) for name in ("place", "since", "saved", "tested", "problem")}
    notes = extra.pop("notes")
    return BackupStatus(state=state, notes=notes, extra=extra, now=clock.wall())


def set_backup_credentials(request: operations.SetBackupCredentials) -> None:
    """Store the environment variables that give access to the backup bucket.

    A region alone keeps the stored keys. New keys may belong to another provider and its regions.
    """
    stored = json.loads(access_private_file(request.service, "credentials.json") or "{}")
    is_region = request.credentials.keys() == {"AWS_DEFAULT_REGION"}
    credentials = stored | request.credentials if is_region else request.credentials
    access_private_file(request.service, "credentials.json", json.dumps(credentials))


def configure_backups(request: operations.ConfigureBackups) -> None:
    """Set the location of future backups.

    The location is accessed immediately, so that errors surface before the first backup.
    """
    open_repository(request.service, request.place).create()
    if read_state(request.service).place == request.place:
        return
    with lock_backups(request.service):  # A running backup still writes to the old location.
        state = read_state(request.service)
        # Reset the whole state, because the earlier backups are not at the new location.
        # The numbers continue, because the copy host merges the backups of both locations.
        reset = BackupState(place=request.place, since=clock.wall(), sequence=state.sequence)
        write_state(request.service, reset)


def list_backups(request: operations.ListBackups) -> list[ListedBackup]:
    tests = read_state(request.service).tests
    return [
        describe_backup(snapshot, tests)
        for snapshot in open_repository(request.service).list_snapshots()
    ]


def pack_backups(request: operations.PackBackups, channel: Channel) -> None:
    """Send the project's backup repository to the client as a tar archive."""
    with lock_backups(request.service):
        pack(Pack(request.folder, [request.service]), channel)


@contextmanager
def lock_backups(service: str) -> Iterator[None]:
    """Hold the backup lock, waiting while a backup of the project is created, read or copied."""
    with (ensure_project_dir(service) / "backup.lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


OPERATIONS = (
    store_or_get_backup_key,
    set_backup_login,
    set_backup_credentials,
    configure_backups,
    get_backup_status,
    list_backups,
    pack_backups,
    get_database_password,
)
