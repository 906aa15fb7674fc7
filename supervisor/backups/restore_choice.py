"""Choose the backup, the part of PostgreSQL's log and the sources that a restore uses.

A source is a location as one host sees it. The freshest data wins, and of the sources that have it,
one that needs no transfer.

Each restore or move begins a new *generation* of the data, and a later one has a higher number. The
*log* is PostgreSQL's archived write-ahead log, and a *recovery* is a base backup with the part of
the log to replay onto it. A backup that `needs_log` has no dump of PostgreSQL.

    Goal                  Files                         PostgreSQL
    at = a moment         the backups around it         the log up to that moment
    at = LATEST, a move   the newest backup             the end of the log, if that is newer
    otherwise             the named or newest backup    its dump, or else the log up to its time
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol

from msgspec import Struct, field
from msgspec.structs import replace

from steadlib.errors import ConflictError, NotFoundError
from supervisor.backups import log_catalog, newest_backup
from supervisor.backups.log_catalog import LogEntry, LogRange, Recovery
from supervisor.backups.snapshots import LaterBackup, Snapshot
from supervisor.model.backups import generations
from supervisor.model.backups.moments import LATEST, describe_moment

# A host receives each commit at once, but notes the time of the log's end only when it polls the
# server, so its log can reach this much further. A remote location has only what was uploaded.
UNRECORDED_LOG_S: Final = 20.0


class Source(Struct, frozen=True, kw_only=True):
    """The sorted backups and the archived log at a location."""

    name: str
    snapshots: Sequence[Snapshot] = ()
    log: Sequence[LogEntry] = ()
    needs_transfer: bool = False
    is_remote: bool = False  # Whether it is a bucket or an SFTP server.
    is_named: bool = False  # Whether the user has passed it with `--from`.
    is_maintained: bool = False  # Other locations may only have leftovers.


class EarlierRestore(Protocol):
    """A restore that has replayed the log of `log_generation` until `moment`, unless that is 0."""

    @property
    def moment(self) -> float: ...
    @property
    def log_generation(self) -> int: ...


class Goal(Struct, frozen=True, kw_only=True):
    """What the user has asked for, and what is known about the current data.

    `known` is what the reachable hosts remember of the data's generations and backups.
    `is_move` means that the data goes to another host, and `is_lost` that its host is unreachable.
    If a restore began the current generation, `first_backup` is the ID of the backup that it used.
    `first_restore` says how far it replayed the log, and is None unless a host remembers that.
    """

    service: str
    known: newest_backup.Lineage = field(default_factory=newest_backup.Lineage)
    backup_id: str = ""
    at: float | None = None
    is_move: bool = False
    is_lost: bool = False
    first_backup: str = ""
    first_restore: EarlierRestore | None = None


class ChosenLog(Struct, frozen=True):
    source: Source
    recovery: Recovery

    def estimate_end(self, *, is_lost: bool) -> tuple[int, float]:
        has_unrecorded_log = is_lost and not self.source.is_remote
        lag_s = UNRECORDED_LOG_S if has_unrecorded_log else 0
        return self.recovery.generation, self.recovery.until + lag_s


class Choice(Struct, frozen=True, kw_only=True):
    """A backup, and where PostgreSQL comes from: the log, an earlier dump or the backup itself.

    `is_short` means that the log does not reach the moment that the backup needs. `later` is in
    the same source, and has the files that were written between the backup and the goal's moment.
    """

    source: Source
    backup: Snapshot
    log: ChosenLog | None = None
    earlier_dump: Snapshot | None = None
    is_short: bool = False
    later: LaterBackup | None = None

    @property
    def database_moment(self) -> float:
        return self.log.recovery.until if self.log else (self.earlier_dump or self.backup).dumped_at

    @property
    def generation(self) -> int:
        return self.log.recovery.generation if self.log else self.backup.generation


def choose(sources: Sequence[Source], goal: Goal) -> Choice:
    """Raise NotFoundError if nothing meets the goal, and ConflictError if the user must choose."""
    sources = sorted(sources, key=lambda source: source.needs_transfer)
    named = list_binding(sources, goal)
    backup_sources = named or sources
    if goal.at is not None and goal.at != LATEST:
        return choose_moment(sources, backup_sources, goal, goal.at)
    wants_end = goal.at == LATEST or (goal.is_move and not goal.backup_id and not named)
    generation = max(goal.known.generation, find_newest_generation(sources))
    end = find_log_end(sources, generation, is_lost=goal.is_lost) if wants_end else None
    if goal.backup_id:
        backup = find_by_id(backup_sources, goal.service, goal.backup_id)
    else:
        backup = choose_newest(backup_sources, goal, generation, has_log=end is not None)
    source = find_holder(backup_sources, backup)
    # A planned move prefers its final dump, which also has the unlogged tables.
    is_planned = goal.at is None and not goal.is_lost
    backup_moment = backup.at if is_planned or backup.needs_log else backup.dumped_at
    if end and end.estimate_end(is_lost=goal.is_lost) > (backup.generation, backup_moment):
        return Choice(source=source, backup=backup, log=end)
    # If the current generation has no backup yet, repeat the restore with which it began.
    first = goal.first_restore
    if not goal.backup_id and backup.generation < generation and first and first.moment:
        return approach_moment(sources, source, backup, first.moment, first.log_generation)
    if backup.needs_log:
        return approach_moment(sources, source, backup, backup.at, backup.generation)
    return Choice(source=source, backup=backup)


def list_binding(sources: Sequence[Source], goal: Goal) -> list[Source]:
    """Return the source given with `--from`, which the backup must then come from.

    For `--at latest`, that source is one among all, so the result is empty.
    """
    return [source for source in sources if source.is_named and goal.at != LATEST]


def find_newest_generation(sources: Sequence[Source]) -> int:
    numbers = [snapshot.generation for snapshot in list_snapshots(sources)]
    return max([0, *numbers, *(entry.generation for entry in list_entries(sources))])


def list_snapshots(sources: Sequence[Source]) -> list[Snapshot]:
    """Return each backup once, from oldest to newest."""
    by_id = {snapshot.id: snapshot for source in sources for snapshot in source.snapshots}
    return sorted(by_id.values(), key=rank_backup)


def list_entries(sources: Sequence[Source]) -> list[LogEntry]:
    return [entry for source in sources for entry in source.log]


def rank_backup(snapshot: Snapshot) -> tuple[int, bool, str, int, float]:
    """Order backups across repositories. Older versions restarted the sequence in each one."""
    # Only newer versions record `started_at`. For an older backup, the repository that was set up
    # later wins: its `writer` has the form `HOST@TIME`, with the time of that setup.
    is_continuous = bool(snapshot.started_at)
    location_since = "" if is_continuous else snapshot.writer.partition("@")[2]
    return snapshot.generation, is_continuous, location_since, snapshot.sequence, snapshot.at


def find_holder(sources: Sequence[Source], backup: Snapshot) -> Source:
    return next(
        source for source in sources if any(other.id == backup.id for other in source.snapshots)
    )


def find_by_id(sources: Sequence[Source], service: str, backup_id: str) -> Snapshot:
    for snapshot in (snapshot for source in sources for snapshot in source.snapshots):
        if snapshot.stored_id == backup_id[: newest_backup.SHORT_ID_LENGTH]:
            return snapshot
    return newest_backup.choose_backup(
        service, list_snapshots(sources), backup_id, newest_backup.Lineage()
    )


def find_first_backup(sources: Sequence[Source], goal: Goal, generation: int) -> Snapshot | None:
    """Return the backup with which a generation began, if that is known."""
    # `first_backup` is that of the known generation, and an unreachable host may have a later one.
    if generation != goal.known.generation or goal.known.unreachable_hosts:
        return None
    return next((item for item in list_snapshots(sources) if item.id == goal.first_backup), None)


def choose_newest(
    sources: Sequence[Source], goal: Goal, generation: int, *, has_log: bool
) -> Snapshot:
    """Return the newest backup of the current generation, by the rules in newest_backup.py."""
    snapshots, known = list_snapshots(sources), goal.known
    if snapshots and snapshots[-1].generation < generation:
        if has_log and (first_backup := find_first_backup(sources, goal, generation)):
            return first_backup
        if generation > known.generation:
            known = replace(known, generation=generation, base_backup="")
    freshest = find_holder(sources, snapshots[-1]).snapshots if snapshots else ()
    try:
        return newest_backup.choose_backup(goal.service, freshest, "", known)
    except ConflictError as error:
        if has_log:
            error.next += ", and with --at latest to get PostgreSQL's last archived commit"
        raise


def find_log_end(
    sources: Sequence[Source], generation: int, *, is_lost: bool = False
) -> ChosenLog | None:
    logs = list_logs(sources, None, generation)
    return max(logs, key=lambda log: log.estimate_end(is_lost=is_lost), default=None)


def find_log_at(sources: Sequence[Source], moment: float) -> ChosenLog | None:
    """Return the log of the generation that was current at a moment."""
    recovery = log_catalog.choose_recovery(list_entries(sources), moment)
    return next(iter(list_logs(sources, moment, recovery.generation)), None) if recovery else None


def list_logs(sources: Sequence[Source], moment: float | None, generation: int) -> list[ChosenLog]:
    return [
        ChosenLog(source, recovery)
        for source in sources
        if source.log and (recovery := log_catalog.choose_recovery(source.log, moment, generation))
    ]


def approach_moment(
    sources: Sequence[Source], source: Source, backup: Snapshot, moment: float, generation: int
) -> Choice:
    """Combine a backup with PostgreSQL's data at a moment, or else with the last before it."""
    for log in list_logs(sources, moment, generation):
        return Choice(source=source, backup=backup, log=log)
    candidates = [
        Choice(source=holder, backup=backup, earlier_dump=dump, is_short=True)
        for holder in (source, *sources)
        if any(other.id == backup.id for other in holder.snapshots)
        for dump in holder.snapshots
        if not dump.needs_log and dump.generation == generation and dump.at <= moment
    ]
    candidates += [
        Choice(
            source=source,
            backup=backup,
            log=ChosenLog(other, recovery),
            is_short=recovery.until < moment - UNRECORDED_LOG_S,
        )
        for other in sources
        for recovery in log_catalog.list_recoveries(other.log)
        if recovery.generation == generation and recovery.until <= moment
    ]
    if not candidates:
        dumps = [snapshot for snapshot in list_snapshots(sources) if not snapshot.needs_log]
        listing = newest_backup.format_listing(dumps) or "none"
        raise NotFoundError(
            f"backup {backup.id}",
            f"needs PostgreSQL's log of {describe_moment(moment)}, which is not archived",
            next=f"pass the ID of a backup with a dump: {listing}",
        )
    return max(candidates, key=lambda candidate: candidate.database_moment)


def choose_moment(
    sources: Sequence[Source], backup_sources: Sequence[Source], goal: Goal, moment: float
) -> Choice:
    """Return the log at a moment and the backups around it. Without a log, return a dump."""
    log = find_log_at(sources, moment)
    snapshots = list_snapshots(backup_sources)
    earlier = [snapshot for snapshot in snapshots if snapshot.at <= moment]
    if log is None:
        earlier = [snapshot for snapshot in earlier if not snapshot.needs_log]
    if log is None and (list_entries(sources) or goal.backup_id or not earlier):
        raise build_refusal(sources, moment)
    generation = log.recovery.generation if log else earlier[-1].generation
    if goal.backup_id or not snapshots:
        backup = find_by_id(backup_sources, goal.service, goal.backup_id)
    elif is_replaced(sources, goal, generation, moment):
        raise build_refusal(sources, moment)
    elif earlier and earlier[-1].generation == generation:
        backup = earlier[-1]
    elif first_backup := find_first_backup(backup_sources, goal, generation):
        backup = first_backup
    else:
        # The log has the moment, but its generation had no backup yet. The files then come from the
        # nearest one: that generation's first, else the last before the moment, else the oldest.
        own = [snapshot for snapshot in snapshots if snapshot.generation == generation]
        backup = (own or earlier[-1:] or snapshots)[0]
    chosen = Choice(source=find_holder(backup_sources, backup), backup=backup, log=log)
    return chosen if goal.backup_id else add_later_backup(chosen, backup_sources, moment)


def add_later_backup(chosen: Choice, sources: Sequence[Source], moment: float) -> Choice:
    """Add the first backup of the same data after a moment, from a source that has both."""
    backup = chosen.backup
    if backup.at >= moment:
        return chosen
    candidates = [
        (snapshot, source)
        for source in sources
        if any(other.id == backup.id for other in source.snapshots)
        for snapshot in source.snapshots
        if (snapshot.generation, snapshot.owner) == (chosen.generation, backup.owner)
        and snapshot.at > moment
    ]
    if not candidates:
        return chosen
    first, source = min(candidates, key=lambda candidate: rank_backup(candidate[0]))
    return replace(chosen, source=source, later=LaterBackup(first.id, moment, first.is_complete))


def is_replaced(sources: Sequence[Source], goal: Goal, generation: int, moment: float) -> bool:
    """Return whether a newer generation had begun by a moment. Its number is its first second."""
    others = {goal.known.generation, *(snapshot.generation for snapshot in list_snapshots(sources))}
    others.update(entry.generation for entry in list_entries(sources))
    return any(generation < other < generations.format_generation(moment) for other in others)


def build_refusal(sources: Sequence[Source], moment: float) -> NotFoundError:
    ranges = log_catalog.list_ranges(list_entries(sources))
    snapshots = list_snapshots(sources)
    nearest = [snapshot for snapshot in snapshots if snapshot.at <= moment][-1:] or snapshots[:1]
    causes = ["cannot be restored"]
    if ranges:
        causes.append(f"PostgreSQL's log covers {', '.join(map(describe_range, ranges))}")
    causes.append(f"the nearest backup is {newest_backup.format_listing(nearest) or 'unknown'}")
    return NotFoundError(
        f"the moment {describe_moment(moment)}",
        "; ".join(causes),
        next="choose another moment or --at latest, or pass a backup's ID instead",
        ranges=[[period.since, period.until] for period in ranges],
    )


def describe_range(period: LogRange) -> str:
    """Format a period, rounded inwards so that both ends can be restored."""
    return f"{describe_moment(period.since + 0.001)} to {describe_moment(period.until)}"
