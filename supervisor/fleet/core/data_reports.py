"""What hosts remember and publish about the data of each service.

A *generation* is one line of a service's data. The first has the number 0, and each restore, move
or accepted empty start begins a later one. A host *holds* the generation of its data directory.

Every host of a fleet stores and publishes the latest generation that it *knows*, also of services
that it does not run. The ring therefore remembers that a service had data after its hosts are lost.

A *checkpoint* dates a data directory within its generation. It advances before each backup, so a
directory that has returned to an earlier state is behind its own backups.

A host publishes its `DataReport` as a *fact*, a record of its own in the ring. Restored or moved
data is first *staged* beside the data directory, and the host then *switches* to it.
"""

from __future__ import annotations

from enum import StrEnum
from math import inf
from typing import Annotated, Final

from msgspec import Meta, Struct

from supervisor.model.backups.backup_state import BackupState
from supervisor.model.backups.generations import choose_next_generation
from supervisor.model.backups.tasks import RestorePoint, Stage, TransferName

FACT_PREFIX: Final = "data/"
# This begins the token of a generation whose data does not continue that of the one before.
REPLACED_PREFIX: Final = "replaced-"
RECOVERED_PREFIX: Final = "recovered-"
RETURNED_PREFIX: Final = "returned-"
TEXT_MAX: Final = 1000
SHARE_SUFFIX: Final = ".files"  # This follows the name of a fleet in its directory on a share.
Number = Annotated[int, Meta(ge=0, le=2**50)]
Text = Annotated[str, Meta(max_length=TEXT_MAX)]
RestoreId = Annotated[str, Meta(pattern=r"\A[0-9a-f]{16}\Z")]
# One host's `LocalData.written_stores`, by service.
WrittenStores = dict[str, dict[str, str]]


class RestoreSource(Struct, frozen=True, kw_only=True):
    """A backup, or else a moment in PostgreSQL's log or between two backups."""

    backup_id: str = ""
    at: float | None = None


class Generation(Struct, frozen=True, order=True, omit_defaults=True):
    """A generation. A later one compares as greater.

    Attributes:
        number: The UTC time of its start, such as 20270104093000, unless a clock was wrong.
        token: The name of the staged copy with which it began. After a restore, it has the form
            `replaced-ID@SOURCE`, with the ID that all services of that restore share.
        origin: How it began, and which writes were lost by that.
    """

    number: Number = 0
    token: Text = ""
    origin: Text = ""

    @property
    def is_replacement(self) -> bool:
        """Whether it began with a restore or an accepted loss, and not with a move."""
        return self.token.startswith(REPLACED_PREFIX)

    @property
    def is_recovery(self) -> bool:
        """Whether it began after an operator had confirmed the loss of a group's members."""
        return self.token.removeprefix(REPLACED_PREFIX).startswith(RECOVERED_PREFIX)

    @property
    def is_return(self) -> bool:
        """Whether it began with the data that a failed restore had replaced."""
        return self.token.startswith(REPLACED_PREFIX + RETURNED_PREFIX)

    @property
    def restore_id(self) -> str:
        return self.token.partition("@")[0].rpartition("-")[2] if self.is_replacement else ""

    @property
    def source(self) -> RestoreSource | None:
        """What the restore has chosen, if that is in the service's own backups."""
        text = self.token.partition("@")[2]
        if text.startswith("t") and text[1:].isdecimal():
            return RestoreSource(at=int(text[1:]) / 1e6)
        return RestoreSource(backup_id=text) if text.isalnum() else None


FIRST_GENERATION: Final = Generation()


def format_restore_token(
    restore_id: str, task: Stage, point: RestorePoint, *, is_recovery: bool
) -> str:
    """Return a restored generation's token. It has no source if the latest data is the same."""
    token = REPLACED_PREFIX + (RECOVERED_PREFIX if is_recovery else "") + restore_id
    if point.is_foreign or task.at == inf:
        return token
    if (point.is_from_log or point.later_backup_id) and task.at is not None:
        return f"{token}@t{round(task.at * 1e6)}"
    backup_id = point.backup_id or task.backup_id
    return f"{token}@{backup_id[:16]}" if backup_id else token


def format_return_token(restore_id: str) -> str:
    return REPLACED_PREFIX + RETURNED_PREFIX + restore_id


def choose_next_number(known: Generation | None, stored_number: int, now_s: float) -> int:
    """Return a number above those that the ring and the backup location know."""
    return choose_next_generation([stored_number, (known or FIRST_GENERATION).number], now_s)


class Checkpoint(Struct, frozen=True, omit_defaults=True):
    """A checkpoint. `owner` is a random name for one host's copy of the data."""

    owner: str = ""
    number: int = 0

    def is_behind(self, other: Checkpoint) -> bool:
        return self.owner == other.owner and self.number < other.number


class SharePlace(Struct, frozen=True, order=True):
    """A share's mount point, and a service's directory below it, such as `shop.files/web`."""

    mount_point: Text = ""
    directory: Text = ""

    @property
    def path(self) -> str:
        return f"{self.mount_point}/{self.directory}"


class Home(Struct, frozen=True, order=True, omit_defaults=True):
    """The share that has a service's files, or none if `share_id` is "". A later one is greater."""

    number: Number = 0
    share_id: Text = ""
    place: SharePlace = SharePlace()


class ShareReport(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One host's part in a service's share. core/shared_data_rules.py defines the terms.

    Attributes:
        is_adding: Whether the host has joined, but its files have yet to reach the shared ones.
        is_preparing: Whether the service wants to start, or is starting.
        has_started: Whether it has got past a start with the shared files.
        is_stuck: Whether the host cannot join without an operator.
        responses: Whether it has found each of the other hosts' challenges.
        stop_request: A token, while this host needs all members to be stopped.
        has_stopped_for: The token of the request for which it keeps the service stopped.
    """

    has_joined: bool = False
    is_adding: bool = False
    has_own_files: bool = False
    has_had_files: bool = False
    is_preparing: bool = False
    has_started: bool = False
    has_fault: bool = False
    is_stuck: bool = False
    is_attached: bool = False
    challenge: Text = ""
    responses: dict[str, bool] = {}
    stop_request: Text = ""
    has_stopped_for: Text = ""


class CopyRequest(Struct, frozen=True, kw_only=True):
    """A host's request for the data of `service` on the member `source`, to be sent to `ip`."""

    source: str
    service: str  # After a rename, this is the former name.
    ip: str


class CopyOffer(Struct, frozen=True, kw_only=True):
    """A copy that the member `target` can fetch. Only that member can decrypt its key."""

    target: str
    ip: str
    port: int
    sealed_key: bytes
    copy_id: str
    path: str


class BackupReport(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The state of a service's backups, from the host that makes them or has last made one."""

    state: BackupState
    is_responsible: bool = False
    is_stopped_writer: bool = False  # Whether it backs up the stopped service on request.
    responsible_since: int = 0  # A Unix time.
    has_left: bool = False  # Whether the service has left the host, which keeps these backups.
    is_separate: bool = False  # Whether these backups have only this host's own data.
    settings_digest: str = ""  # This identifies the secrets and the release in the last backup.
    log_problem: str = ""
    is_log_current: bool = False

    @property
    def is_writer(self) -> bool:
        return self.is_responsible or self.is_stopped_writer


class BackupsRequest(Struct, frozen=True, kw_only=True):
    """A copy host's request for the backups on the member `source`, to be sent to `ip`."""

    source: str
    token: TransferName
    ip: str


class BackupsOffer(Struct, frozen=True, kw_only=True):
    """Where the copy host whose request has this token can fetch the backups."""

    token: TransferName
    ip: str
    port: int


class LogOffer(Struct, frozen=True, kw_only=True):
    """The PostgreSQL server from which a copy host can stream the log, and its package."""

    ip: str
    port: int
    release: str
    generation: Number


class HeldCopy(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a copy host has of one generation. core/backup_copy_rules.py defines the terms.

    Attributes:
        saved, dumped: The Unix times of its newest backup, and of the newest that needs no log.
        log_until: The time that PostgreSQL's log reaches, unless that `is_streaming`.
        is_shared: Whether it sees the writer's own directory, as on a network file system.
        followed: The writer's `saved`, when all of its backups were last copied.
    """

    generation: Number = 0
    saved: float = 0.0
    dumped: float = 0.0
    log_until: float = 0.0
    is_streaming: bool = False
    is_shared: bool = False
    followed: float = 0.0
    problem: Text = ""
    failing_since: int = 0


class Migration(StrEnum):
    """The state of a release hook that must be repeated for replaced data."""

    NONE = "none"
    PENDING = "pending"
    FAILED = "failed"


class PauseRequest(Struct, frozen=True, kw_only=True):
    """A server's request that `clients` start no jobs.

    Those in `stopped` must also stop, and those in `workers` must stop only their workers.
    """

    token: Text
    clients: tuple[str, ...]
    stopped: tuple[str, ...] = ()
    workers: tuple[str, ...] = ()
    awaits_jobs: bool = True


class PauseReply(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A client's state, after it has seen the requests with these tokens. `job` is running."""

    tokens: tuple[str, ...] = ()
    job: Text = ""
    runs_release_hook: bool = False
    has_workers: bool = False  # Whether any is still running.
    is_stopped: bool = False


class RestoreOrder(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A restore that its lead has yet to finish. The services in `pausing` pause their clients."""

    id: Text
    pausing: tuple[str, ...] = ()
    job_wait_s: float = 0.0
    is_return: bool = False  # Whether the pause is for the return of the former data.


class RestoreReply(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The state of one service's part in a restore. `problem` is why its clients cannot pause."""

    id: Text
    is_return: bool = False
    is_paused: bool = False
    may_return: bool = False
    problem: Text = ""
    advice: Text = ""


class PendingRestore(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A host's part in a restore, from the staging until the restore stays or has returned.

    Attributes:
        lead, lead_host: The service whose generation decides the restore, and its member ID.
        followers: On the lead's host, the member ID for each other service.
        base: The latest generation at the time of the staging.
        token, origin: Those of the generation with the restored data.
        number, begun_at: The number and the Unix time of that generation, once it has begun.
        stored_number: The latest generation at the backup location.
        may_return: Whether the service has worked with the data that the restore replaces.
    """

    id: str
    lead: str
    lead_host: str
    followers: dict[str, str] = {}
    base: Generation | None = None
    token: str
    origin: str = ""
    number: int = 0
    begun_at: float = 0.0
    stored_number: int = 0
    may_return: bool = False


class RecoveryChoice(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a new host restores instead of the newest data, while `generation` is the latest."""

    generation: int
    backup_id: str = ""
    at: float | None = None
    allows_differences: bool = False


class DataReport(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One host's fact about one service.

    Attributes:
        staged: The token of its verified, staged copy.
        timeline: While its PostgreSQL waits for an upgrade, that server's timeline, or 0 if it was
            a standby.
        is_emptied: Whether the service runs, but would not start again because its files are gone.
        is_transferring: Whether the host is restoring, converting, sending or receiving the data.
    """

    known: Generation | None = None
    holds_known: bool = False
    staged: str = ""
    timeline: int | None = None
    is_emptied: bool = False
    is_transferring: bool = False
    request: CopyRequest | None = None
    offer: CopyOffer | None = None
    offer_problem: str = ""
    backup: BackupReport | None = None
    backups_request: BackupsRequest | None = None
    backups_offer: BackupsOffer | None = None
    log_offer: LogOffer | None = None
    held_copy: HeldCopy | None = None
    migration: Migration = Migration.NONE
    pause_request: PauseRequest | None = None
    pause_reply: PauseReply | None = None
    restore_order: RestoreOrder | None = None
    restore_reply: RestoreReply | None = None
    home: Home = Home()
    share: ShareReport | None = None

    def has_data_of(self, generation: Generation) -> bool:
        """Return whether the host holds a generation, or only has yet to switch to it."""
        is_switching = bool(generation.token) and self.staged == generation.token
        return is_switching or (self.holds_known and self.known == generation)


class LocalData(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a host stores about one service.

    Attributes:
        known: The latest generation, or None if the service has never had data.
        held: The generation of the data directory, if the service has started with it here.
        holder_id: The member ID under which this host was last meant to have that data.
        inode: The data directory's inode at that time, if the directory cannot be marked.
        checkpoint: That of the data directory, for the case that it cannot be marked.
        latest_checkpoint: The latest one that this host has given out or has found in a backup.
        migrated: By bound service, the last generation for which the release hook was requested.
        has_had_files: Whether the directory has been seen with files since it last started empty.
        is_retired: Whether the service has left this host, and has continued on another one.
        staged: The token of the staged copy, once that is complete.
        has_begun_move: Whether a reachable host had newer data than any backup has.
        is_accepted: Whether an operator has allowed an empty start, which has yet to succeed.
        other_name: The service's name before or after a rename, to which a rollback may return.
        has_joined: Whether a share takes the place of the data directory, which may then hang.
        is_adding: Whether the share has a final copy of this host's files that is yet to be added.
        has_saved_data: Whether the service had data at the time of its last backup here.
        written_stores: The places on its own disk or in a directory to which it has written
            backups. Each has the ID of a directory's repository, or "".
    """

    known: Generation | None = None
    held: Generation | None = None
    holder_id: str = ""
    inode: int = 0
    checkpoint: Checkpoint = Checkpoint()
    latest_checkpoint: Checkpoint = Checkpoint()
    migrated: dict[str, int] = {}
    has_had_files: bool = False
    is_retired: bool = False
    staged: str = ""
    has_begun_move: bool = False
    is_accepted: bool = False
    other_name: str = ""
    home: Home = Home()
    has_joined: bool = False
    is_adding: bool = False
    settings_digest: str = ""
    has_saved_data: bool = False
    restore: PendingRestore | None = None
    recovery: RecoveryChoice | None = None
    written_stores: dict[str, str] = {}

    @property
    def holds_known(self) -> bool:
        return self.known is not None and self.held == self.known and not self.is_retired

    @property
    def must_switch(self) -> bool:
        """Whether the staged copy is the latest generation."""
        known = self.known
        return bool(known and self.staged and self.staged == known.token and self.held != known)

    def find_recovery(self, known: Generation | None) -> RecoveryChoice | None:
        """Return an operator's choice of a backup, unless the data has been replaced since."""
        choice, number = self.recovery, (known or FIRST_GENERATION).number
        return choice if choice is not None and choice.generation == number else None


class DataStatus(Struct, frozen=True, kw_only=True):
    """The data and the backups of one service, as commands show them. Times are Unix times.

    Attributes:
        is_returned: Whether the data is back because its last restore has failed.
        newer_generation: The generation of another ring's backups at `place`, if it is later.
        holders: The IDs of the members that have the current data.
        backup_host: The ID of the member that makes the backups, if it is reachable.
        separate_hosts: The IDs of the reachable members that each back up their own data.
        failing_hosts: Those of them whose backups have a problem, or else the failing copy hosts.
        place: Where the backups are stored, or "" if there are none.
        saved_by: The ID of the member that has made the newest backup, or "".
        dumped: The time of the newest backup that does not need PostgreSQL's log.
        is_log_current: Whether that log is arriving at `place`.
        copies: What each reachable copy host has, by its member ID.
        notes: The warnings of the last backup, such as a damaged upload.
        emptied_on: The names of the hosts on which it runs, although all of its files are gone.
        problem: Why the data or its backups cannot be relied on, or "".
    """

    service: str
    has_data: bool
    generation: int = 0
    origin: str = ""
    is_returned: bool = False
    newer_generation: int = 0
    holders: list[str] = []
    backup_host: str = ""
    separate_hosts: list[str] = []
    failing_hosts: list[str] = []
    place: str = ""
    saved: float = 0.0
    saved_by: str = ""
    saved_generation: int = 0
    dumped: float = 0.0
    is_log_current: bool = False
    tested: float = 0.0
    copies: dict[str, HeldCopy] = {}
    notes: list[str] = []
    emptied_on: list[str] = []
    problem: str = ""

    @property
    def is_copied(self) -> bool:
        """Whether a copy host has a backup of the current data."""
        copies = (copy for copy in self.copies.values() if copy.generation == self.generation)
        return not self.separate_hosts and any(copy.saved for copy in copies)
