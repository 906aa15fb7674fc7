"""The tasks that a supervisor gives to a worker process for one service's data, and their results.

The worker is `supervisor.backups.worker`. It reads one task from stdin, reports its progress
on stderr, and writes an `Outcome` to stdout. It exits when stdin is closed.

Data is first *staged*, which builds and verifies it next to the live data, and then *switched* in
by renaming. A *generation* is the number of the data that a restore or a move has begun.
"""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any, Final, get_args

from msgspec import Meta, Struct

from hart.root import Root
from steadlib.messages import from_plain
from supervisor.model.backups.moments import (
    describe_later_files,
    describe_missing_files,
    describe_moment,
)
from supervisor.model.backups.undo_ids import is_undo_id
from supervisor.model.database_usage import DatabaseUsage

ROOT_VARIABLE: Final = "STEAD_AGENT_ROOT"
Word = Annotated[str, Meta(pattern=r"\A\S+\Z")]
TransferName = Annotated[str, Meta(pattern=r"\A[0-9a-f]{16}\Z")]


def get_private_dir(root: Root, service: str) -> Path:
    """Return the directory with a service's backup key, its backup state and its replaced data."""
    return root.path / "service-data" / service


class SftpAddress(Struct, frozen=True, kw_only=True):
    """The settings of an SSH configuration. A value cannot add another setting."""

    hostname: Word
    port: Word
    user: Word


class SftpLogin(Struct, frozen=True, kw_only=True):
    server: SftpAddress
    host_keys: list[str]
    private_key: str


class Access(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The way into a backup location. `credentials` are environment variables for a bucket."""

    credentials: dict[str, str] = {}
    sftp: SftpLogin | None = None


class Location(Struct, frozen=True, kw_only=True):
    """A fleet's backup location, one service's key, and the JSON text of an `Access`."""

    place: str
    key: str
    access: str


class BackupSource(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Backups that are only read, such as those of another environment or of a former name.

    Attributes:
        service: The name under which they were made.
        place: Their location, or HOST_PLACE. It is empty for a transfer.
        key: The key of this one service. If it is empty, the host uses its own.
        access: The JSON text of an `Access`. If it is empty, the host uses its own.
        since: Any earlier backups are those of another service with that name.
        until: If it is not 0, any later backups are those of another service with that name.
        transfer: The name under which the command has sent the backups to the host.
        is_extract: Whether the transfer has only the data that was chosen for this restore.
        is_copy: Whether the original may still run, so that its connections must be cut.
        label: The words that tell people where the backups are from.
    """

    service: str
    place: str = ""
    key: str = ""
    access: str = ""
    since: float = 0.0
    until: float = 0.0
    transfer: TransferName | None = None
    is_extract: bool = False
    is_copy: bool = False
    label: Annotated[str, Meta(max_length=200)] = ""


class ServerLogin(Struct, frozen=True, kw_only=True):
    """How to stream PostgreSQL's log. Without a password, the archiver creates its own login."""

    host: str
    port: int
    password: str


class SavedGroup(Struct, frozen=True, kw_only=True):
    """What the ring stores for a group, apart from what its file declares. Bytes are in Base64."""

    secrets: dict[str, str] = {}
    files: dict[str, str] = {}
    has_files: bool = True  # False if the backup's format does not record uploaded files.
    documents: dict[str, str] = {}  # By their keys below `group/GROUP/`.
    release: str = ""
    alerts: dict[str, str] = {}  # The secrets of the ring's webhook.
    record: dict[str, Any] = {}  # What the fleet's declaration records about the service.
    config: str = ""  # The TOML of a project's service, whose file lacks its variables.
    file_keys: tuple[tuple[str, ...], ...] = ()  # The keys in it that are no variables.


class BackupContents(Struct, frozen=True, kw_only=True):
    has_data: bool
    group: SavedGroup


class NewestBackup(BackupContents, frozen=True, kw_only=True):
    id: str = ""
    at: float
    problem: str = ""  # Why a newer backup has been passed over.


class Task[Result_co](Struct, frozen=True, kw_only=True, tag_field="task", tag=True):
    service: str
    kind: str = ""  # The kind of database server, such as "redis", or "" for plain files.
    location: Location | None = None
    owner: str = ""  # The name of this host's copy of the data, with which its backups are tagged.
    is_separate: bool = False  # Whether the backups of other owners are to be ignored.

    @classmethod
    def read_result(cls, value: object) -> Result_co:
        bases: Any = cls.__orig_bases__  # type: ignore[attr-defined]
        result_type: type[Result_co] = get_args(bases[0])[0]
        return from_plain(value, result_type, thing=f"the result of {cls.__name__}")


class Outcome(Struct, frozen=True, kw_only=True):
    result: Any = None
    error: dict[str, Any] | None = None


# --- Backups


class BackUp(Task[None], frozen=True, kw_only=True):
    """Create a backup. The times are the group's, whose last backup another host may have made."""

    generation: int
    checkpoint: int
    group: SavedGroup
    has_data: bool
    is_scheduled: bool
    test: bool = False
    may_expire: bool = True
    is_interim: bool = False  # See `Snapshot` in backups/snapshots.py.
    project_generation: int = 0  # The latest generation among the services of its project.
    is_trial: bool = False  # Whether it only tries a location, and keeps no key and no state.
    needs_dump: bool = False  # Whether it must be restorable without PostgreSQL's log.
    saved: float = 0.0
    saved_generation: int = 0
    tested: float = 0.0
    dumped: float = 0.0
    login: ServerLogin | None = None


class ReadCheckpoint(Task[int], frozen=True, kw_only=True):
    """Return the highest checkpoint among the owner's backups, or 0 if it has none."""


class ReadGeneration(Task[int], frozen=True, kw_only=True):
    """Return the latest generation of which the location has a backup or a log."""


class ArchiveLog(Task[None], frozen=True, kw_only=True):
    """Archive PostgreSQL's log until stdin is closed."""

    generation: int
    login: ServerLogin
    has_lease: bool = False  # Whether the supervisor renews the lease file, because it leads.
    remote_release: str = ""  # On a copy host, the package of the server, which is on another host.


class ServeBackups(Task[None], frozen=True, kw_only=True):
    """Serve the backups to a copy host until stdin is closed. `token` is that of its request."""

    token: TransferName
    ip: str
    port: int
    client_ip: str


class CopyBackups(Task[None], frozen=True, kw_only=True):
    """Add the backups that another host serves to this host's own directory at the location."""

    token: TransferName
    ip: str
    port: int
    generation: int


class CopySpace(Struct, frozen=True, kw_only=True):
    """The bytes of a host's data, of its backups or copies, and of the free space for more."""

    data_bytes: int = 0
    backup_bytes: int = 0
    spare_bytes: int = 0


class MeasureCopySpace(Task[CopySpace], frozen=True, kw_only=True):
    """Measure the data of `services`, and the directory for copies of the backups at `place`."""

    services: list[str]
    place: str


class MergeBackups(Task[None], frozen=True, kw_only=True):
    """Add the backups in `source` to those at `place`, which have the same key."""

    source: BackupSource
    place: str


class FetchLog(Task[None], frozen=True, kw_only=True):
    """Respond to the request of the standby at `port` for the archived log (log_requests.py)."""

    generation: int
    port: int


class BackupRow(Struct, frozen=True, kw_only=True):
    id: str
    at: float
    host: str
    generation: int
    complete: bool
    test_passed: bool | None
    needs_log: bool
    is_scheduled: bool = False
    is_interim: bool = False
    is_own: bool = False  # Whether it is a backup of the responding host's copy of the data.
    is_combined: bool = False  # Whether Stead 0.5.0 has made it of a whole project.


class Catalog(Struct, frozen=True, kw_only=True):
    backups: list[BackupRow] = []
    log_ranges: list[tuple[float, float]] = []  # The periods in which any moment can be restored.
    problem: str = ""  # Why the backups from before a project's conversion cannot be listed.


class ListBackups(Task[Catalog], frozen=True, kw_only=True):
    source: BackupSource | None = None  # It replaces the location.
    login: ServerLogin | None = (
        None  # With this, the running server's last commits are saved first.
    )


class ReadNewestBackup(Task[NewestBackup | None], frozen=True, kw_only=True):
    """Describe the newest backup, or return None if there is none.

    Unless this is a dry run, also prove that the location is writable, and add the backup's
    packages to the host's cache.
    """

    dry_run: bool
    may_create: bool = False  # Whether a directory that lacks the repository gets a new one.


class ReadSettings(Task[BackupContents], frozen=True, kw_only=True):
    backup_id: str
    source: BackupSource | None = None  # It replaces the location.


# --- Restores


class RestorePoint(Struct, frozen=True, kw_only=True):
    """The data that a restore has chosen.

    Attributes:
        backup_id: Empty if the data comes only from PostgreSQL's log. It may be an undo ID.
        at: The moment to which the data returns, except for files with a later `files_at`.
        files_at: The moment that the files reach, or 0 for a database server.
        later_backup_id: The backup that has the files which were written after `at`.
        missing_until: The requested moment, if the files do not reach it.
        generation: The generation to which the data belongs.
        has_data: False if the backup has only settings.
        newest_generation: The highest generation at the service's own location.
        is_foreign: Whether the data is from anywhere but that location. `source` then names it.
        undo_id: The ID that restores the data which this restore replaces, if that is possible.
    """

    backup_id: str
    at: float
    files_at: float = 0.0
    later_backup_id: str = ""
    missing_until: float = 0.0
    host: str = ""
    is_from_log: bool = False
    generation: int = 0
    has_data: bool = True
    newest_generation: int = 0
    is_foreign: bool = False
    source: str = ""
    notes: list[str] = []
    undo_id: str = ""

    def describe(self) -> str:
        if is_undo_id(self.backup_id):
            contents = "the data" if self.has_data else "the empty directory"
            return f"{contents} that a restore replaced at {describe_moment(self.at)}"
        data = "PostgreSQL's log" if self.is_from_log else f"backup {self.backup_id}"
        host = f" of {self.host}" if self.host else ""
        source = f" ({self.source})" if self.source else ""
        text = f"{data}{host}{source} as of {describe_moment(self.at)}"
        if self.missing_until:
            is_partial = bool(self.later_backup_id)
            gap = describe_missing_files(self.at, self.missing_until, is_partial=is_partial)
            return f"{text}; {gap}"
        if self.later_backup_id:
            return (
                f"{text}, and the files other than databases as of "
                f"{describe_moment(self.files_at)}, "
                f"{describe_later_files(self.later_backup_id, self.at, self.files_at)}"
            )
        return text


class Stage(Task[RestorePoint | None], frozen=True, kw_only=True):
    """Stage a backup, or return None if the location has none. An infinite `at` is the latest."""

    release: str = ""  # The package that is going to use the data.
    backup_id: str = ""
    at: float | None = None
    allows_differences: bool = False
    dry_run: bool = False
    login: ServerLogin | None = None  # With this, the running server's last commits are saved too.
    source: BackupSource | None = None  # The data comes from there, instead of the location.
    has_own_backups: bool = False  # Whether those from before a project's conversion are outdated.
    lost_generation: int | None = None  # If set, the log that a copy host has of it counts too.


class PreviewStage(Task[RestorePoint | None], frozen=True, kw_only=True):
    """Describe the data that `wish` chooses from its source, for a service that is not loaded."""

    wish: Stage


class Extract(Task[None], frozen=True, kw_only=True):
    """Copy the data that `wish` chooses from its source to a transfer, encrypted with `key`."""

    wish: Stage
    transfer: TransferName
    key: str


class Convert(Task[None], frozen=True, kw_only=True):
    """Stage the data of a stopped PostgreSQL server for a release with a later major version."""

    release: str


class Switch(Task[str], frozen=True, kw_only=True):
    """Replace the data with the staged data, or with nothing. Return where the former data is."""

    generation: int
    has_staged_data: bool
    undone_generation: int = 0  # If set, the data that this generation has replaced comes back.
    undo_id: str = ""  # If set, a later `Stage` finds the former data under this `backup_id`.


# --- Moves


class TakenCopy(Struct, frozen=True, kw_only=True):
    id: str
    path: str  # The data directory on the host that has taken the copy.
    free_port: int


class TakeCopy(Task[TakenCopy], frozen=True, kw_only=True):
    """Add the data directory to a temporary repository. A first copy creates that anew."""

    key: str
    is_first: bool
    is_stopped: bool  # Whether the service is stopped, so that this is the last copy.


class ServeCopies(Task[None], frozen=True, kw_only=True):
    """Serve the temporary repository to one host until stdin is closed, and then delete it."""

    key: str
    ip: str
    port: int
    client_ip: str


class FetchCopy(Task[None], frozen=True, kw_only=True):
    """Make the staged data equal to another host's copy, transferring only what differs."""

    release: str
    key: str
    ip: str
    port: int
    copy_id: str
    path: str


class ShareAction(StrEnum):
    ATTACH = "attach"  # Mount the shared files on the data directory of the stopped service.
    DETACH = "detach"
    LEAVE = "leave"  # Detach, and give the empty data directory back to the service.
    COPY_IN = "copy in"  # Copy the data directory to the share while the service runs.
    MOVE_IN = "move in"  # Complete that copy, which ATTACH then adds to the shared files.
    COPY_OUT = "copy out"
    MOVE_OUT = "move out"  # Complete that copy, and make it the data directory.


class UseShare(Task[str], frozen=True, kw_only=True):
    """Act on the service's directory on a share, and return that directory's ID.

    Without `share_id`, the directory gets an ID unless it has one. `challenge` is what this host's
    probe has written to it, and `key` is the same for both parts of a move. `adds_files` says
    that the supervisor has recorded the result of MOVE_IN.
    """

    action: ShareAction
    directory: str
    share_id: str
    member_id: str
    challenge: str
    key: str = ""
    adds_files: bool = False


class ReadUsage(Task[DatabaseUsage], frozen=True, kw_only=True):
    """Ask a running database server whether it has data or clients."""


AnyTask = (
    BackUp
    | ReadCheckpoint
    | ReadGeneration
    | ArchiveLog
    | ServeBackups
    | CopyBackups
    | MeasureCopySpace
    | MergeBackups
    | FetchLog
    | ReadUsage
    | ListBackups
    | ReadNewestBackup
    | ReadSettings
    | Stage
    | PreviewStage
    | Extract
    | Convert
    | Switch
    | TakeCopy
    | ServeCopies
    | FetchCopy
    | UseShare
)
