"""Agent operations that manage the key, location and state of a project's backups.

A project is identified by `service`, the name of its application's service. Backups are created by
`backup_job.py`. Restores are prepared by `staging.py` and applied by `cutover.py`.

In requests and in the stored state, the backup location is called `place`.
"""

from __future__ import annotations

import json
import secrets
from typing import Final

from msgspec.structs import asdict

from stead.agent.builds_and_transfers import pack
from stead.agent.channel import Channel
from stead.hosts.backup_access import create_ssh_key
from stead.hosts.operations import Pack
from stead.project.agent.projects import ensure_project_dir
from stead.project.agent_protocol import operations
from stead.project.agent_protocol.replies import BackupStatus
from supervisor.backups.data_set import DataSet
from supervisor.backups.databases import SERVERS
from supervisor.backups.snapshots import ListedBackup, describe_backup
from supervisor.base import clock
from supervisor.model.backups.backup_state import CREDENTIALS_FILE, KEY_FILE, SSH_KEY_FILE

PASSWORD_FILE: Final = "database.password"  # noqa: S105


def open_data_set(service: str) -> DataSet:
    """Return a project's files and database servers. The server of a kind is `SERVICE-KIND`."""
    return DataSet(
        name=service,
        directory=ensure_project_dir(service),
        files_service=service,
        servers={kind: f"{service}-{kind}" for kind in SERVERS},
    )


def store_or_get_backup_key(request: operations.BackupKey) -> str:
    """Return the backup key, after storing the key in the request if there is one."""
    return open_data_set(request.service).access_file(KEY_FILE, request.key)


def get_database_password(request: operations.GetDatabasePassword) -> str:
    """Return the project's database password, and generate it on first use."""
    data = open_data_set(request.service)
    if password := data.access_file(PASSWORD_FILE):
        return password
    return data.access_file(PASSWORD_FILE, secrets.token_hex(32))


def set_backup_login(request: operations.SetBackupLogin) -> str:
    """Configure SSH access to the SFTP backup server and return this host's public key."""
    public_key = create_ssh_key(ensure_project_dir(request.service) / SSH_KEY_FILE, request.service)
    open_data_set(request.service).configure_sftp(request.config, request.host_keys)
    return public_key


def get_backup_status(request: operations.GetBackupStatus) -> BackupStatus:
    """Return the stored state, which the reply divides among three fields."""
    extra = asdict(open_data_set(request.service).read_state())
    state = {name: extra.pop(name) for name in ("place", "since", "saved", "tested", "problem")}
    notes = extra.pop("notes")
    return BackupStatus(state=state, notes=notes, extra=extra, now=clock.wall())


def set_backup_credentials(request: operations.SetBackupCredentials) -> None:
    """Store the environment variables that give access to the backup bucket.

    A region alone keeps the stored keys. New keys may belong to another provider and its regions.
    """
    stored = json.loads(open_data_set(request.service).access_file(CREDENTIALS_FILE) or "{}")
    is_region = request.credentials.keys() == {"AWS_DEFAULT_REGION"}
    credentials = stored | request.credentials if is_region else request.credentials
    open_data_set(request.service).access_file(CREDENTIALS_FILE, json.dumps(credentials))


def configure_backups(request: operations.ConfigureBackups) -> None:
    """Set the location of future backups.

    The location is accessed immediately, so that errors surface before the first backup.
    """
    data = open_data_set(request.service)
    data.open_repository(request.place).create()
    if data.read_state().place == request.place:
        return
    with data.lock():  # A running backup still writes to the old location.
        data.write_state(data.read_state().for_new_place(request.place, clock.wall()))


def list_backups(request: operations.ListBackups) -> list[ListedBackup]:
    data = open_data_set(request.service)
    tests = data.read_state().tests
    return [describe_backup(item, tests) for item in data.open_repository().list_snapshots()]


def pack_backups(request: operations.PackBackups, channel: Channel) -> None:
    """Send the project's backup repository to the client as a tar archive."""
    with open_data_set(request.service).lock():
        pack(Pack(request.folder, [request.service]), channel)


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
