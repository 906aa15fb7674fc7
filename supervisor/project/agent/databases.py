"""Copies of databases that are in use: SQLite files, and the servers that an application needs."""

from __future__ import annotations

import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import IO, Final

from hart.dataclass import dataclass
from hart.errors import ServiceError
from hart.files import walk
from hart.root import DEFAULT_ROOT, Root
from supervisor.cli.svc_exec.surroundings import as_service

SQLITE: Final = b"SQLite format 3\0"
BUSY_S: Final = 60.0  # for a writer's transaction
OWN: Final = "app"  # the database of the application


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """Scripts that run in the data directory of its service. `$1` is the name of a database."""

    enter: str
    dump: str
    drop: str
    create: str  # unless it exists
    load: str


SERVERS: Final = {
    "postgresql": Server(
        enter="cd data/pgdata; export PGHOST=$PWD PGPORT=$(sed -n 4p postmaster.pid) PGUSER=postgres",
        dump='pg_dump --format=custom --compress=0 "$1"',  # restic compresses, and stores only what has changed
        drop='dropdb --if-exists --force "$1"',
        create=f'psql -X -c "" "$1" 2>/dev/null || createdb --owner={OWN} "$1"',
        load='pg_restore --exit-on-error --dbname="$1"',
    ),
    "mariadb": Server(
        enter='cd data/tables; to="--no-defaults --socket=mariadb.sock --user=$(id -un)"',
        dump='mariadb-dump $to --single-transaction --routines --events "$1"',
        drop='mariadb $to -e "DROP DATABASE IF EXISTS $1"',
        create='mariadb $to -e "CREATE DATABASE IF NOT EXISTS $1"',
        load='mariadb $to "$1"',
    ),
}
# Redis keeps its last changes in memory. It writes them in the background, and refuses to begin while it does that by itself.
SAVE_REDIS: Final = r"""
setting() { sed -n "s/^$1 \([^ ]*\).*/\1/p" config/redis.conf; }
[ -z "$(cat config/password)" ] || export REDISCLI_AUTH="$(cat config/password)"
ask() { timeout 60 redis-cli -h "$(setting bind)" -p "$(setting port)" "$@"; }
idle() { while ask INFO persistence | grep -q ^rdb_bgsave_in_progress:1; do sleep 0.2; done; }
idle; ask BGSAVE >&2; idle
ask INFO persistence | grep -q ^rdb_last_bgsave_status:ok || { echo "error: it cannot write its data" >&2; exit 1; }
"""


def ask_server(service: str, kind: str, script: str, database: str, given: IO[bytes] | None = None, into: IO[bytes] | None = None) -> None:
    run_as(f"{service}-{kind}", f"{SERVERS[kind].enter}; {script}", database, given=given, into=into)


def run_as(name: str, script: str, *arguments: str, given: IO[bytes] | None = None, into: IO[bytes] | None = None) -> None:
    """In the directory of a service. ServiceError."""
    start = as_service(Root(DEFAULT_ROOT), name, ["/bin/sh", "-ec", script, "sh", *arguments])
    done = subprocess.run(
        **start, stdin=given or subprocess.DEVNULL, stdout=into or subprocess.DEVNULL, stderr=subprocess.PIPE, check=False
    )
    if done.returncode != 0:
        lines = done.stderr.decode(errors="replace").splitlines()
        cause = next((line for line in lines if "error" in line.lower()), lines[-1] if lines else f"exit code {done.returncode}")
        raise ServiceError(name, cause, next=f"stead svc status {name}")


def dump(service: str, kind: str, file: Path) -> None:
    with file.open("wb") as into:
        ask_server(service, kind, SERVERS[kind].dump, OWN, into=into)


def load(service: str, kind: str, file: Path, database: str = OWN) -> None:
    """Replace a database."""
    ask_server(service, kind, f"{SERVERS[kind].drop}; {SERVERS[kind].create}", database)
    with file.open("rb") as given:
        ask_server(service, kind, SERVERS[kind].load, database, given)


def try_loading(service: str, kind: str, file: Path) -> None:
    try:
        load(service, kind, file, "stead_restore_test")
    finally:
        ask_server(service, kind, SERVERS[kind].drop, "stead_restore_test")


def sqlite_files(folder: Path) -> Iterator[str]:
    """Relative to the folder."""
    for name, entry in walk(folder) if folder.is_dir() else ():
        with suppress(FileNotFoundError):
            if entry.is_file(follow_symlinks=False) and entry.stat().st_size % 512 == 0:  # it has whole pages
                with open(entry.path, "rb") as file:
                    if file.read(len(SQLITE)) == SQLITE:
                        yield name


def copy_sqlite(source: Path, copy: Path) -> None:
    """One state of it, whatever is written meanwhile."""
    copy.parent.mkdir(parents=True, exist_ok=True)
    try:
        with (
            closing(sqlite3.connect(f"{source.as_uri()}?mode=rw", uri=True, timeout=BUSY_S)) as live,
            closing(sqlite3.connect(copy)) as new,
        ):
            live.execute("BEGIN")
            live.execute("SELECT 1 FROM sqlite_master").fetchall()  # waits for a writer with a limit, which `backup` does not
            live.backup(new)
    except sqlite3.Error as error:
        raise ServiceError(str(source), f"cannot be copied: {error}") from error


def check_sqlite(file: Path, name: str) -> None:
    try:
        with closing(sqlite3.connect(file)) as copy:
            (verdict,) = copy.execute("PRAGMA quick_check(1)").fetchone()
    except sqlite3.Error as error:
        verdict = str(error)
    if verdict != "ok" and "no such" not in verdict:  # a module or a collation of the application
        raise ServiceError(f"{name} in the backup", f"is damaged: {verdict}")
