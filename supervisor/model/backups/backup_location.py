"""Parse a backup location, which is a local directory, an SFTP server or a bucket."""

from __future__ import annotations

import re
from typing import Final, Literal

from msgspec import Struct

from steadlib.errors import FormatError

DEFAULT_LOCATION: Final = "/var/backups/stead"
DIRECTORY_PATTERN: Final = r"/[\w./@+-]*"
# [USER@]HOST[:PORT], where the host may be an IPv6 address in brackets.
LOGIN_PATTERN: Final = r"(?:\w[\w.@-]*@)?(?:\w[\w.-]*|\[[0-9a-fA-F:]+\])(?::\d+)?"
# "gs://bucket" and "s3:/bucket" would otherwise be read as directories on hosts named gs and s3.
NOT_A_SCHEME: Final = r"(?![^/]*://|(?i:s3|sftp|ssh|file|https?|gs|b2|azure|swift|rest|rclone):/)"
LOCATION_PATTERNS: Final[tuple[tuple[Literal["folder", "host", "bucket"], str], ...]] = (
    # /var/backups or file:///var/backups
    ("folder", rf"(?:file://)?(?P<login>)(?P<path>{DIRECTORY_PATTERN})"),
    # s3://bucket/prefix or https://server/bucket/prefix
    ("bucket", r"(?P<login>)(?P<path>s3://\w[\w./-]*|https?://[\w.:-]+/\w[\w./-]*)"),
    # sftp://user@host/backups
    ("host", rf"sftp://(?P<login>{LOGIN_PATTERN})/?(?P<path>{DIRECTORY_PATTERN})"),
    # user@host:/backups
    ("host", rf"{NOT_A_SCHEME}(?P<login>{LOGIN_PATTERN}):(?P<path>{DIRECTORY_PATTERN})"),
)


class BackupPlace(Struct, frozen=True):
    """A backup location. Each service has its own restic repository below `path`."""

    kind: Literal["folder", "host", "bucket"]
    login: str  # The SSH destination of an SFTP server. It is empty for the other kinds.
    path: str

    @classmethod
    def parse(cls, text: str) -> BackupPlace:
        for kind, pattern in LOCATION_PATTERNS:
            if match := re.fullmatch(pattern, text or DEFAULT_LOCATION):
                return cls(kind, match["login"], match["path"].rstrip("/"))
        forms = (
            "/DIRECTORY, USER@HOST:/DIRECTORY, sftp://USER@HOST/DIRECTORY, s3://BUCKET/PREFIX or "
            "https://SERVER/BUCKET/PREFIX"
        )
        raise FormatError(
            f"backup location {text[:80]!r}", "has an unsupported format", next=f"use {forms}"
        )

    def get_repository_address(self, service: str) -> str:
        """Return the restic address of a service's repository.

        SFTP addresses use the host alias `backups`, which the project's SSH configuration defines.
        """
        prefix = {"folder": "", "host": "sftp:backups:", "bucket": "s3:"}[self.kind]
        return f"{prefix}{self.path.replace('s3://', 's3.amazonaws.com/')}/{service}"
