"""The manifest of a backup, `settings.json`, in which the backup describes itself.

To *stage* a backup is to download and load it next to the live data, before a restore.
"""

from typing import Any, Final

from msgspec import UNSET, Struct, UnsetType

APPLICATION: Final = "application"  # Its key among the releases of the servers.


class GroupSettings(Struct, kw_only=True):
    """A group's configuration, its secrets in plain text, and its uploaded files in Base64."""

    config: dict[str, Any]
    secrets: dict[str, str]
    files: dict[str, str] | UnsetType = UNSET  # Format 1 backups do not include uploaded files.


class BackupSettings(GroupSettings, kw_only=True):
    """The contents of a backup's `settings.json`.

    `groups` holds the settings of the database servers, keyed by the kind of server.
    """

    format: int = 1
    groups: dict[str, GroupSettings] = {}
    commit: str = ""
    is_dirty: bool = False  # Whether the application was built with uncommitted changes.
    releases: dict[str, str] = {}  # By kind of server, and APPLICATION.
    is_isolated: bool = False
    folders: dict[str, str] = {}  # The path of each saved data directory, by service.
    sqlite: dict[str, str] = {}  # The SHA-256 of each SQLite database, by relative path.
    servers: list[str] | UnsetType = UNSET  # Stored backups may have this key.
    notes: list[str] = []
    problems: list[str] = []


class StagedBackup(BackupSettings, kw_only=True):
    """A backup that has been staged for a restore.

    `kinds` lists the kinds of database server it contains. `differences` describes how the staged
    data differs from the backup.
    """

    kinds: list[str] = []
    differences: list[str] = []
    version_changes: list[str] = []  # The databases that get another major version.
    replayed_until: float = 0.0  # The moment of PostgreSQL's data, if it came from the log.
    has_later_files: bool = False  # Whether a later backup has completed the files.
    log_notes: list[str] = []

    def list_problems(self, *, is_complete: bool) -> list[str]:
        """Return what was left out when the backup was made."""
        return self.problems or ([] if is_complete else ["some files could not be read"])
