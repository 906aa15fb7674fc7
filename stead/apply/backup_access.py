"""Obtain the access to a backup location that the hosts of a fleet share."""

from __future__ import annotations

import tempfile
from contextlib import closing
from pathlib import Path

import msgspec

from stead.hosts.backup_access import SftpServer, create_ssh_key, read_bucket_credentials
from steadlib.errors import SteadError
from supervisor.model.backups.backup_location import BackupPlace
from supervisor.model.backups.tasks import Access, SftpAddress, SftpLogin


def obtain_access(place: BackupPlace, fleet: str) -> str:
    """Return the access as JSON. For SFTP, the user's own login authorizes a new key."""
    access = Access()
    if place.kind == "bucket":
        access = Access(credentials=read_bucket_credentials())
    elif place.kind == "host":
        access = Access(sftp=_authorize_new_key(place, fleet))
    return msgspec.json.encode(access).decode()


def renew_access(place: BackupPlace, fleet: str, stored: str) -> str:
    """Return a new access if this machine can obtain one, as a CI job may not, or else `stored`."""
    credentials = read_bucket_credentials()
    if place.kind == "bucket" and credentials.keys() <= {"AWS_DEFAULT_REGION"}:
        credentials = msgspec.json.decode(stored, type=Access).credentials | credentials
        return msgspec.json.encode(Access(credentials=credentials)).decode()
    try:
        return obtain_access(place, fleet)
    except SteadError:
        return stored


def _authorize_new_key(place: BackupPlace, fleet: str) -> SftpLogin:
    with tempfile.TemporaryDirectory() as directory, closing(SftpServer(place)) as server:
        path = Path(directory, "key")
        server.authorize(create_ssh_key(path, fleet))
        return SftpLogin(
            server=SftpAddress(**server.config),
            host_keys=server.read_host_keys(),
            private_key=path.read_text(),
        )
