"""Build a PostgreSQL data directory from a base backup and the archived log, and verify it.

The *log* is the write-ahead log, and an LSN is a position in it. A `Recovery` has the base backup,
the *pieces* (runs of log segments) to replay, and the moment `at` to stop at, or None for the end.
Each promotion of a new leader begins another *chain* of pieces, on a new timeline.
"""

from __future__ import annotations

import json
import math
import re
import signal
import subprocess
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from msgspec import Struct, field

from steadlib.errors import ServiceError
from steadlib.files import read_optional
from steadlib.listing import summarize_names
from supervisor.backups.data_directory import chown_tree
from supervisor.backups.database_backups import postgresql
from supervisor.backups.database_backups.postgresql import DATA_SUBDIRECTORY, PSQL, SETTINGS_FILE
from supervisor.backups.log_archive.repository import BASE_FILE, LogRepository
from supervisor.backups.log_catalog import Recovery, parse_identity
from supervisor.backups.log_rules import SEGMENT_SIZE
from supervisor.backups.programs import ProgramRunner
from supervisor.base import clock

PAGE_SIZE: Final = 8192
REPLAY_SETTINGS: Final = (
    *postgresql.TRIAL_SERVER_SETTINGS,
    "hot_standby=off",  # A hot standby would need limits as high as those of the original server.
    "max_prepared_transactions=1000",
    "fsync=off",
    "lc_messages=C",
    "log_min_messages=fatal",
    "restore_command=false",  # The segments are already in pg_wal.
    "recovery_target_action=promote",
)
# PostgreSQL only recognizes a moment by the first commit after it.
NO_LATER_COMMIT: Final = "recovery ended before configured recovery target was reached"
READ_END: Final = """
SELECT pg_last_wal_replay_lsn() - '0/0',
  coalesce(extract(epoch FROM pg_last_xact_replay_timestamp()), 0)"""
LIST_DROPPED: Final = """
SELECT datname FROM pg_database
WHERE datconnlimit = -2 OR (pg_stat_file('base/' || oid, true)).size IS NULL"""
COMMIT_RECORD: Final = re.compile(rb"lsn: (\w+)/(\w+), .* desc: COMMIT")
LIST_UNLOGGED: Final = (
    "SELECT oid::regclass FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r'"
)


class Replayed(Struct):
    """The moment to which the data has returned, what is missing, and any warnings."""

    at: float
    lsn: int = 0
    dropped_databases: list[str] = field(default_factory=list)
    differences: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


def replay(runner: ProgramRunner, repository: LogRepository, recovery: Recovery) -> Replayed:
    """Build a stopped server in `runner.directory`, whose parent is used for the downloads."""
    result = _replay(runner, repository, recovery)
    if result.dropped_databases:
        # The replay stops at the first commit after the moment, but DROP DATABASE deletes the files
        # before it commits.
        runner.run("rm", "-r", DATA_SUBDIRECTORY)
        result = _replay(runner, repository, recovery, overshot_lsn=result.lsn)
    result.differences += [
        f"the database {name} was being dropped at that moment" for name in result.dropped_databases
    ]
    return result


def _replay(
    runner: ProgramRunner, repository: LogRepository, recovery: Recovery, overshot_lsn: int = 0
) -> Replayed:
    """Replay the log to the recovery's moment, or to the last commit before `overshot_lsn`."""
    runner.run("mkdir", "-m", "700", DATA_SUBDIRECTORY)
    server = runner.with_directory(
        runner.directory / DATA_SUBDIRECTORY, PGPORT="5432", **postgresql.CONNECTION_ENV
    )
    _unpack_base(server, repository, recovery.base.data_id)
    with tempfile.TemporaryDirectory(dir=runner.directory.parent) as name:
        downloads = Path(name)
        segments = _download_log(runner, repository, recovery, downloads)
        chown_tree(segments, runner.account)
        segments.rename(runner.directory / "pg_wal")
        # The user's settings may have effects outside this directory, so they are applied last.
        server.run("cat", SETTINGS_FILE, target=downloads / SETTINGS_FILE)
        sockets = (path.name for path in server.directory.glob(".s.PGSQL.*"))
        server.run("rm", "-r", "pg_wal", "backup_manifest", SETTINGS_FILE, *sockets)
        server.run("mv", "../pg_wal", ".")
        # The service has its own rules elsewhere, and only its user can reach this socket.
        server.run("sh", "-c", "echo 'local all all trust' > pg_hba.conf")
        server.run("touch", "recovery.signal")
        try:
            result = _recover(server, recovery, _choose_target(server, recovery, overshot_lsn))
        except ServiceError as error:
            if NO_LATER_COMMIT not in error.cause:
                raise
            result = _recover(server, recovery, [])
        result.differences += postgresql.restore_settings(server, downloads / SETTINGS_FILE)
    return result


def _unpack_base(server: ProgramRunner, repository: LogRepository, data_id: str) -> None:
    with server.start("tar", "-xf", "-", stdin=subprocess.PIPE) as tar:
        assert tar.stdin is not None
        options = ("--no-cache", "--no-lock", data_id, f"/{BASE_FILE}")
        repository.restic.run("dump", *options, stdout=tar.stdin, guard=server.guard)
        tar.stdin.close()
    server.run("pg_verifybackup", "--quiet", "--no-parse-wal", ".")  # The replay checks the log.


def _download_log(
    runner: ProgramRunner, repository: LogRepository, recovery: Recovery, downloads: Path
) -> Path:
    segments, target = downloads / "segments", downloads / "piece"
    segments.mkdir(mode=0o700)
    for piece in recovery.pieces:
        for path in repository.download_piece(piece, target, runner.guard):
            path.replace(segments / path.name)
    return segments


def _choose_target(server: ProgramRunner, recovery: Recovery, overshot_lsn: int) -> list[str]:
    if recovery.at is None:
        return []
    if overshot_lsn <= recovery.base.lsn:
        return [f"recovery_target_time={datetime.fromtimestamp(recovery.at, UTC).isoformat(' ')}"]
    lsn = recovery.base.lsn
    if recovery.base.identity:
        _, timeline = parse_identity(recovery.base.identity)
    else:  # The chains of earlier versions have only one timeline.
        timeline = int(min((server.directory / "pg_wal").iterdir()).name[:8], 16)
    limits = (
        f"--timeline={timeline}",
        f"--start={format_lsn(lsn)}",
        f"--end={format_lsn(overshot_lsn)}",
    )
    for line in server.read_lines("pg_waldump", "--path=pg_wal", "--rmgr=Transaction", *limits):
        if commit := COMMIT_RECORD.search(line):
            lsn = int(commit[1], 16) * 2**32 + int(commit[2], 16) + 1
    return [f"recovery_target_lsn={format_lsn(lsn)}", "recovery_target_inclusive=off"]


def format_lsn(lsn: int) -> str:
    return f"{lsn // 2**32:X}/{lsn % 2**32:X}"


def _recover(server: ProgramRunner, recovery: Recovery, target: list[str]) -> Replayed:
    def is_promoted() -> bool:
        server.guard.check()
        status = read_optional(server.directory / "postmaster.pid", limit=PAGE_SIZE) or b""
        return status.split()[-1:] == [b"ready"]

    last, timeline = recovery.pieces[-1], "current"
    if last.chain != recovery.base.chain:  # The log continues on a later leader's timeline.
        timeline = str(parse_identity(last.identity)[1])
    settings = (*REPLAY_SETTINGS, f"recovery_target_timeline={timeline}", *target)
    command = ["postgres", "-D", ".", *(f"--{setting}" for setting in settings)]
    with server.serve(command, is_ready=is_promoted, stop=signal.SIGINT, timeout_s=math.inf):
        end, last_commit = server.run(*PSQL, f"--command={READ_END}").split("|")
        result = Replayed(max(recovery.until, float(last_commit)), int(end))
        dropped = server.run(*PSQL, f"--command={LIST_DROPPED}").splitlines()
        result.dropped_databases = dropped if recovery.at is not None else []
        result.notes = _list_unlogged(server, skip=dropped)
    # PostgreSQL takes a damaged record for the end of the log.
    if not target and result.lsn < recovery.pieces[-1].lsn:
        result.at = float(last_commit) or recovery.base.at
        moment = clock.format_timestamp(result.at)
        if has_reached(result.lsn, recovery.pieces[-1].lsn):
            result.notes.append(f"the archived log ends with an incomplete record after {moment}")
        else:
            result.differences.append(f"the archived log is damaged after {moment}")
    return result


def has_reached(replayed: int, archived: int) -> bool:
    """Compare two log positions. One at the end of a page may be in the middle of a record."""
    return replayed >= (archived if archived % PAGE_SIZE else archived - SEGMENT_SIZE)


def _list_unlogged(server: ProgramRunner, skip: list[str]) -> list[str]:
    accepts_connections = json.loads(server.run(*PSQL, f"--command={postgresql.LIST_DATABASES}"))
    notes = []
    for name in (
        name for name, is_open in accepts_connections.items() if is_open and name not in skip
    ):
        database = server.with_directory(server.directory, PGDATABASE=name)
        if tables := database.run(*PSQL, f"--command={LIST_UNLOGGED}").splitlines():
            notes.append(
                f"the unlogged tables in the database {name} are empty, as after a crash: "
                f"{summarize_names(tables)}"
            )
    return notes
