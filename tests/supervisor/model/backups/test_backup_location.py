"""Tests of parsing a backup location: a directory, an SSH host or an S3 bucket."""

import pytest

from steadlib.errors import FormatError
from supervisor.model.backups.backup_location import BackupPlace


@pytest.mark.parametrize(
    ("text", "kind", "login", "path"),
    [
        ("/mnt/disk/", "folder", "", "/mnt/disk"),
        ("file:///mnt/disk", "folder", "", "/mnt/disk"),
        ("nas:/srv", "host", "nas", "/srv"),
        ("backup@s3:/srv", "host", "backup@s3", "/srv"),
        ("backup@nas:2222:/srv", "host", "backup@nas:2222", "/srv"),
        ("backup@[2001:db8::1]:/srv", "host", "backup@[2001:db8::1]", "/srv"),
        ("sftp://backup@nas/srv/backups", "host", "backup@nas", "/srv/backups"),
        ("sftp://backup@nas:2222//srv", "host", "backup@nas:2222", "/srv"),
        ("s3://bucket", "bucket", "", "s3://bucket"),
        ("https://store:9000/bucket/all", "bucket", "", "https://store:9000/bucket/all"),
    ],
)
def test_supported_location_is_parsed(text: str, kind: str, login: str, path: str) -> None:
    assert BackupPlace.parse(text) == BackupPlace(kind, login, path)


@pytest.mark.parametrize(
    "text",
    [
        "gs://bucket/all",
        "https://store",
        "https://store/",
        "file://backups",
        "sftp://nas",
        "s3:/bucket",
        "S3://bucket",
        "s3://",
        "backups",
    ],
)
def test_unsupported_location_is_not_mistaken_for_ssh_host(text: str) -> None:
    with pytest.raises(FormatError, match="has an unsupported format"):
        BackupPlace.parse(text)
