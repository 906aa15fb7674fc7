"""Download the archived log that a standby lacks, for its `restore_command`.

PostgreSQL replaces its own segment with a restored one of the same name. The standby therefore gets
files only if they continue exactly what it has replayed, and reach the end of the archive.

A standby asks for this before its promotion, because the archive may have write-ahead *log* that
the lost leader never sent to it. A *piece* is a run of archived segments. Each promotion begins a
new *timeline*, and each restore or upgrade a new *generation* of the data.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from steadlib.errors import ConflictError, UnavailableError
from steadlib.polling import poll_until
from supervisor.backups import log_timelines
from supervisor.backups.database_backups.postgresql import PSQL
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_archive.repository import LogRepository
from supervisor.backups.log_archive.server_access import QUERY_CONNECTION, QUERY_TIMEOUT_S
from supervisor.backups.log_catalog import LogEntry, list_pieces_from
from supervisor.backups.log_rules import SEGMENT_SIZE, parse_segment_number
from supervisor.backups.log_timelines import Position
from supervisor.backups.programs import ProgramRunner
from supervisor.base import clock

REPLAY_WAIT_S: Final = 60.0  # The service asks again if its standby needs longer.
POLL_S: Final = 0.2
# This returns a row only while the standby waits for more log, so it has nothing that is later.
READ_REPLAYED: Final = """
SELECT pg_last_wal_replay_lsn() - '0/0' FROM pg_stat_activity
WHERE wait_event = 'RecoveryRetrieveRetryInterval'"""
SUBJECT: Final = "the archived log"


def fetch_missing_log(
    standby: ProgramRunner, repository: LogRepository, generation: int, target: Path
) -> str:
    """Put the files into the empty directory `target`, and return a line for the operator.

    `standby` runs psql in the server's data directory. Raise ConflictError if the archive has
    commits that the standby cannot reach.
    """
    entries = repository.list_entries()
    if any(entry.generation > generation for entry in entries):
        cause = "continues from a restore or an upgrade that this server has missed"
        raise ConflictError(SUBJECT, cause, next="stead restore --service postgresql --at latest")
    start = read_replayed_position(standby)
    pieces = list_pieces_from(entries, generation, start.lsn // SEGMENT_SIZE)
    if not pieces:
        return f"{SUBJECT} is empty"
    newest = pieces[-1]
    summary = f"{SUBJECT} ends at {clock.format_timestamp(newest.at)}"
    with tempfile.TemporaryDirectory(dir=target.parent) as name:
        downloads = Path(name)
        timeline, complete = _download(repository, pieces, downloads)
        if timeline < start.timeline:
            return summary
        history = _read_history(downloads, timeline) if timeline > start.timeline else ""
        ends = log_timelines.parse_history(history)
        names = log_timelines.list_segments(start, timeline, newest.last, ends)
        if names is not None and not complete.issuperset(names[:-1]):
            raise ConflictError(SUBJECT, f"has a gap after this server's last commit; {summary}")
        if not names or not _continues(standby, start, downloads / names[0]):
            if timeline == start.timeline and newest.lsn <= start.lsn:
                return summary
            raise ConflictError(SUBJECT, f"does not continue this server's log; {summary}")
        for segment in names:
            (downloads / segment).rename(target / segment)
    # PostgreSQL looks for one timeline after the other, and stops at the first that is missing.
    for later in range(start.timeline + 1, timeline + 1):
        path = target / log_timelines.name_history(later)
        path.write_text(log_timelines.shorten_history(history, later))
    return summary


def read_replayed_position(standby: ProgramRunner) -> Position:
    commands = (f"--command={READ_REPLAYED}", "--command=IDENTIFY_SYSTEM")
    for _ in poll_until(time.monotonic() + REPLAY_WAIT_S, POLL_S):
        output = standby.run(*PSQL, QUERY_CONNECTION, *commands, timeout_s=QUERY_TIMEOUT_S)
        *replayed, identity = output.split()
        if replayed:
            return Position(timeline=int(identity.split("|")[1]), lsn=int(replayed[0]))
    raise UnavailableError("PostgreSQL", "is not a standby that has replayed all of its log")


def _download(
    repository: LogRepository, pieces: Sequence[LogEntry], directory: Path
) -> tuple[int, set[str]]:
    """Return the timeline of the last piece, and the names of the segments that are complete."""
    timeline, complete = 0, set[str]()
    for piece in pieces:
        for path in repository.download_piece(piece, directory / "piece", DiskGuard(directory)):
            if not path.suffix:
                timeline = int(path.name[:8], 16)
                if parse_segment_number(path.name) < piece.last:
                    complete.add(path.name)
                elif path.name in complete:
                    path.unlink()
                    continue
            path.replace(directory / path.name)
    return timeline, complete


def _read_history(directory: Path, timeline: int) -> str:
    path = directory / log_timelines.name_history(timeline)
    if not path.exists():
        raise ConflictError(
            SUBJECT, "is from a later leader, and lacks the history of its timeline"
        )
    return path.read_text()


def _continues(standby: ProgramRunner, start: Position, archived: Path) -> bool:
    """Return whether a segment begins with all that the standby has replayed of its own."""
    number, length = divmod(start.lsn, SEGMENT_SIZE)
    if not length:
        return True
    own = f"pg_wal/{log_timelines.name_segment(start.timeline, number)}"
    with standby.open_output("head", f"--bytes={length}", own) as output:
        return output.read() == archived.read_bytes()[:length]
