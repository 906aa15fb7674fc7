"""Dump an entire PostgreSQL server, and build a new server from a dump.

A dump is a directory that contains these files:

- `databases.json` lists the databases.
- `N.dump` is the archive of the database at index N in that list.
- `roles.sql` holds the roles.
- `postgresql.auto.conf` holds the settings made with `ALTER SYSTEM`.
- `files/` holds the files that an operator put into the data directory, such as a certificate.

Tablespaces are not preserved. Their tables are restored into the default tablespace.
"""

from __future__ import annotations

import json
import re
import signal
from collections.abc import Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Final

from hart.runtime.database_data import COLLATION_FILE, EXTENSIONS_FILE
from steadlib.errors import ServiceError
from supervisor.backups.database_backups.dump_comparison import (
    ColumnOrders,
    find_differences,
    summarize_postgresql,
)
from supervisor.backups.programs import ProgramRunner
from supervisor.client.local_root import ROOT

DATA_SUBDIRECTORY: Final = "pgdata"  # PostgreSQL's data directory, relative to that of the service.
SETTINGS_FILE: Final = "postgresql.auto.conf"
# The socket is in the data directory, whose absolute path may exceed the length limit for socket
# paths, so it is reached through /proc/self/cwd.
CONNECTION_ENV: Final = {
    "PGHOST": "/proc/self/cwd",
    "PGUSER": "postgres",
    "PGDATABASE": "postgres",
    # Override per-database settings that change how values are printed or that prevent loading.
    "PGOPTIONS": (
        "-c timezone=UTC -c bytea_output=hex -c lc_monetary=C -c default_transaction_read_only=off"
    ),
}
# These options must match those in the package's init hook.
INITDB_OPTIONS: Final = (
    "--username=postgres",
    "--encoding=UTF8",
    "--locale=C.UTF-8",
    "--data-checksums",
)
# The server that loads a dump is private and temporary, so it trades durability for speed.
LOAD_SERVER_SETTINGS: Final = (
    "listen_addresses=",
    "unix_socket_directories=.",
    "shared_buffers=32MB",
    "autovacuum=off",
    "max_locks_per_transaction=4096",
    "max_connections=20",
    "fsync=off",
    "full_page_writes=off",
    "wal_level=minimal",
    "max_wal_senders=0",
    "max_wal_size=128MB",
)
# The restored settings are tried on a private server that has no effects outside its directory.
TRIAL_SERVER_SETTINGS: Final = (
    "listen_addresses=",
    "unix_socket_directories=.",
    "port=5432",
    "archive_mode=off",
    "autovacuum=off",
    "external_pid_file=trial.pid",
    "logging_collector=off",
    "max_worker_processes=0",
)
PRIVATE_SERVER_LIMITS: Final = ("max_prepared_transactions=100", "max_locks_per_transaction=1024")
# The files that PostgreSQL or its package keeps at the top of its data directory.
OWN_FILE: Final = re.compile(
    r"PG_VERSION|postmaster\..*|postgresql(\.auto)?\.conf|pg_(hba|ident)\.conf|\.s\.PGSQL\..*"
    r"|.*\.signal|backup_(label|manifest).*|tablespace_map.*|current_logfiles|core(\.\d+)?"
    rf"|{COLLATION_FILE}|{EXTENSIONS_FILE}"
)
PATH_SETTING: Final = re.compile(r"^(\w+_file) = '(/.*)'$", re.MULTILINE)
WRITE_PRIVATE_FILE: Final = ("sh", "-c", 'umask 077 && cat > "$1"', "sh")
# Maps each database to whether it accepts connections. A limit of -2 marks an invalid database.
LIST_DATABASES: Final = """
SELECT json_object_agg(datname, datallowconn AND datconnlimit <> -2 ORDER BY oid)
FROM pg_database
WHERE datname <> 'template0'"""
PSQL: Final = (
    "psql",
    "--no-psqlrc",
    "--quiet",
    "--no-align",
    "--tuples-only",
    "--set=ON_ERROR_STOP=1",
)
# Leave compression to restic, which can only deduplicate uncompressed data.
ARCHIVE_OPTIONS: Final = ("--format=custom", "--compress=0", "--no-tablespaces")
# Before PostgreSQL 16, a role membership has no INHERIT option, and the recorded grantor may not
# have the right to grant it. This matches, for example, `GRANT a TO b GRANTED BY c;`.
OLD_GRANTOR: Final = re.compile(rb"^(GRANT (?!.* INHERIT ).*) GRANTED BY .*;$", re.MULTILINE)
# Captures a membership without its options, such as `GRANT a TO b` in `GRANT a TO b WITH …;`.
MEMBERSHIP_OPTIONS: Final = re.compile(rb"^(GRANT .*?)(?: WITH .*| GRANTED BY .*|;)$")
DUMP_ROLES: Final = ("pg_dumpall", "--roles-only", "--encoding=UTF8")
IDENTIFIER: Final = r'(?:"(?:[^"]|"")+"|[a-z_][a-z0-9_]*)'  # For example, app or "My Role".
# Captures a list of roles, such as `alice, bob` in `GRANT … TO alice, bob`.
ROLE_REFERENCE: Final = re.compile(
    rf"(?:\b(?:TO|FOR ROLE|AUTHORIZATION|MAPPING FOR)|^ALTER ROLE) ({IDENTIFIER}(?:, "
    rf"{IDENTIFIER})*)"
)
# The start of a statement that can name roles, such as `ALTER TABLE users OWNER TO `.
STATEMENT_WITH_ROLES: Final = re.compile(
    r"GRANT |CREATE POLICY |CREATE USER MAPPING |SET SESSION AUTH|ALTER (?:ROLE|DEFAULT PRIV|.* "
    r"OWNER TO )"
)


def connect(runner: ProgramRunner) -> ProgramRunner:
    """Return a runner whose clients connect as the superuser to the server in its directory."""
    port = runner.run(
        "sed", "-n", "4p", f"{DATA_SUBDIRECTORY}/postmaster.pid"
    ).strip()  # Line 4 is the port.
    return runner.with_directory(
        runner.directory / DATA_SUBDIRECTORY, PGPORT=port, **CONNECTION_ENV
    )


def dump(runner: ProgramRunner, target: Path, skip: Collection[str] = ()) -> list[str]:
    """Dump the running server whose data is in `runner.directory`, and return any warnings."""
    server = connect(runner)
    accepts_connections = json.loads(server.run(*PSQL, f"--command={LIST_DATABASES}"))
    names = [name for name, is_open in accepts_connections.items() if is_open and name not in skip]
    for index, name in enumerate(names):
        server.with_directory(server.directory, PGDATABASE=name).run(
            "pg_dump", *ARCHIVE_OPTIONS, target=target / f"{index}.dump"
        )
    server.run(*DUMP_ROLES, target=target / "roles.sql")
    server.run("cat", SETTINGS_FILE, target=target / SETTINGS_FILE)
    (target / "databases.json").write_text(json.dumps(names))
    warnings = _dump_added_files(server, target / "files")
    closed_databases = [name for name, is_open in accepts_connections.items() if not is_open]
    return warnings + [
        f"the PostgreSQL database {name} does not accept connections and was not backed up"
        for name in closed_databases
    ]


def list_added_files(directory: Path) -> list[Path]:
    paths = sorted(directory.iterdir())
    return [path for path in paths if not OWN_FILE.fullmatch(path.name) and path.is_file()]


def _dump_added_files(server: ProgramRunner, target: Path) -> list[str]:
    """Copy the files that PostgreSQL did not create, and return a warning for each failure."""
    target.mkdir()
    warnings = []
    for path in list_added_files(server.directory):
        # `cat` reads the file as the service's user, who could replace it with a symlink.
        result = server.try_run("cat", f"./{path.name}", target=target / path.name)
        if not result.ok:
            (target / path.name).unlink()
            warnings.append(f"{str(path)!r} was not backed up ({result.reason})")
    return warnings


def add_single_database(runner: ProgramRunner, archive: Path, name: str, target: Path) -> None:
    """Add a single database's archive, and the roles it refers to, to the dump in `target`."""
    index_file = target / "databases.json"
    names = json.loads(index_file.read_text()) if index_file.exists() else []
    schema = runner.read_lines(
        "pg_restore", "--create", "--schema-only", "--file=-", source=archive
    )
    roles = find_roles(line.decode(errors="replace") for line in schema)
    with (target / "roles.sql").open("a") as script:
        for role in sorted(roles):
            script.write(
                f"DO $do$ BEGIN CREATE ROLE {role}; EXCEPTION WHEN duplicate_object OR "
                "reserved_name THEN NULL; END $do$;\n"
            )
    archive.rename(target / f"{len(names)}.dump")
    index_file.write_text(json.dumps([*names, name]))


def find_roles(statements: Iterable[str]) -> set[str]:
    """Return the roles, quoted as SQL identifiers, that own objects or have privileges."""
    roles: set[str] = set()
    for line in statements:
        if STATEMENT_WITH_ROLES.match(line):
            for role_list in ROLE_REFERENCE.findall(line):
                roles.update(re.findall(IDENTIFIER, role_list))
    return roles - {"public", "current_user", "session_user"}


def load(runner: ProgramRunner, source: Path, *, compare: bool) -> list[str]:
    """Build a server in `runner.directory` from a dump, and return any differences from it."""
    runner.run(
        "initdb",
        f"--pgdata={DATA_SUBDIRECTORY}",
        *INITDB_OPTIONS,
        "--auth-local=trust",
        "--auth-host=reject",
        "--no-sync",
    )
    server = runner.with_directory(
        runner.directory / DATA_SUBDIRECTORY, PGPORT="5432", **CONNECTION_ENV
    )
    names = json.loads((source / "databases.json").read_text())
    roles_script = _write_roles_script(source)
    with _serve(server, LOAD_SERVER_SETTINGS):
        server.run(*PSQL, source=roles_script)
        differences = _restore_databases(server, source, names)
        # Rebuild the query planner's statistics, which a dump does not include.
        server.run("vacuumdb", "--all", "--analyze-only", "--quiet")
        if compare:
            differences += compare_with_dump(server, source, names)
    for path in sorted((source / "files").glob("*")):
        server.run(*WRITE_PRIVATE_FILE, path.name, source=path)
    # Apply the settings last, because some, such as archive_command, have external side effects.
    return differences + restore_settings(server, source / SETTINGS_FILE)


@contextmanager
def serve_privately(runner: ProgramRunner) -> Iterator[ProgramRunner]:
    """Run a staged server without its `ALTER SYSTEM` settings, and yield a runner for clients."""
    server = runner.with_directory(
        runner.directory / DATA_SUBDIRECTORY, PGPORT="5432", **CONNECTION_ENV
    )
    server.run("mv", SETTINGS_FILE, "..")
    server.run(*WRITE_PRIVATE_FILE, SETTINGS_FILE)
    with _serve(server, (*TRIAL_SERVER_SETTINGS, *PRIVATE_SERVER_LIMITS)):
        yield server
    server.run("mv", f"../{SETTINGS_FILE}", ".")


@contextmanager
def serve_in_place(runner: ProgramRunner) -> Iterator[None]:
    """Run a stopped service's server for local clients only, without changing its settings."""
    server = runner.with_directory(
        runner.directory / DATA_SUBDIRECTORY, PGPORT="5432", **CONNECTION_ENV
    )
    # The service has its own rules elsewhere, and only its user can reach this socket.
    server.run("sh", "-c", "echo 'local all all trust' > pg_hba.conf")
    with _serve(server, (*TRIAL_SERVER_SETTINGS, *PRIVATE_SERVER_LIMITS)):
        yield


def _serve(server: ProgramRunner, settings: Iterable[str]) -> AbstractContextManager[None]:
    command = ["postgres", "-D", ".", *(f"--{setting}" for setting in settings)]
    return server.serve(
        command, is_ready=lambda: server.try_run("pg_isready").ok, stop=signal.SIGINT
    )


def restore_settings(server: ProgramRunner, source: Path) -> list[str]:
    """Restore the `ALTER SYSTEM` settings if the server starts with them, or else say why not."""
    if not source.exists():
        return []
    server.run(*WRITE_PRIVATE_FILE, SETTINGS_FILE, source=source)
    service_dir = ROOT.service(server.service)
    overrides = choose_trial_overrides(
        source.read_text(errors="replace"),
        service_dir,
        has_live_server=(service_dir / "data" / DATA_SUBDIRECTORY / "postmaster.pid").exists(),
    )
    try:
        with _serve(server, (*overrides, *TRIAL_SERVER_SETTINGS)):
            return []
    except ServiceError as error:
        rejected_file = f"{SETTINGS_FILE}.rejected"
        server.run("mv", SETTINGS_FILE, rejected_file)
        server.run(*WRITE_PRIVATE_FILE, SETTINGS_FILE)
        return [
            (
                "the server does not start with the settings made with ALTER SYSTEM, so they are "
                f"left in {DATA_SUBDIRECTORY}/{rejected_file} ({error.cause})"
            )
        ]


def choose_trial_overrides(settings: str, service_dir: Path, *, has_live_server: bool) -> list[str]:
    """Return the overrides for settings that can only work once the restored server is live."""
    overrides = ["huge_pages=off"] if has_live_server else []  # The live server holds the pages.
    live_data_dir = service_dir / "data" / DATA_SUBDIRECTORY
    for name, value in PATH_SETTING.findall(settings):
        if Path(value).is_relative_to(live_data_dir):
            overrides.append(f"{name}={Path(value).relative_to(live_data_dir)}")
        elif name.startswith("ssl_") and Path(value).is_relative_to(service_dir):
            overrides.append("ssl=off")  # Uploaded files are only restored in the cutover.
    return overrides


def _write_roles_script(source: Path) -> Path:
    """Adapt the dumped roles to a new server, and return the path of the resulting script."""
    script = source / "load-roles.sql"
    roles_sql = (source / "roles.sql").read_bytes()
    roles_sql = roles_sql.replace(b"\nCREATE ROLE postgres;\n", b"\n")  # initdb has created it.
    script.write_bytes(OLD_GRANTOR.sub(rb"\1;", roles_sql))  # Drop the GRANTED BY clauses.
    return script


def _restore_databases(server: ProgramRunner, source: Path, names: Iterable[str]) -> list[str]:
    """Restore the archive of each database, and return the errors."""
    errors: list[str] = []
    for index, name in enumerate(names):
        # Databases created by initdb are dropped and recreated, so pg_restore must connect to a
        # database other than the one it restores.
        options = [
            "--dbname=template1" if name == "postgres" else "--dbname=postgres",
            "--clean",
            "--if-exists",
            "--create",
        ]
        try:
            server.run("pg_restore", *options, "--no-tablespaces", source=source / f"{index}.dump")
        except ServiceError as error:
            # Keep going, because pg_restore has loaded the rest, which may be the only surviving
            # data.
            errors.append(f"in the database {name}, {error.cause}")
    return errors


def compare_with_dump(server: ProgramRunner, source: Path, names: Iterable[str]) -> list[str]:
    saved_roles = summarize_roles((source / "roles.sql").read_bytes().splitlines())
    restored_roles = summarize_roles(server.read_lines(*DUMP_ROLES))
    differences: list[str] = []
    if not saved_roles <= restored_roles:
        differences.append("role attributes or memberships differ from the backup")
    existing_names = json.loads(server.run(*PSQL, f"--command={LIST_DATABASES}"))
    for index, name in enumerate(names):
        if name not in existing_names:
            differences.append(f"the database {name} is missing")
            continue
        column_orders: ColumnOrders = {}
        archive = source / f"{index}.dump"
        saved = summarize_postgresql(
            server.read_lines("pg_restore", "--create", "--file=-", source=archive), column_orders
        )
        database = server.with_directory(server.directory, PGDATABASE=name)
        restored = summarize_postgresql(database.read_lines("pg_dump", "--create"), column_orders)
        differences += [
            f"in the database {name}, {difference}"
            for difference in find_differences(saved, restored)
        ]
    return differences


def summarize_roles(lines: Iterable[bytes]) -> set[bytes]:
    """Extract the attributes and memberships from a role dump, in a version-independent form."""
    return {
        MEMBERSHIP_OPTIONS.sub(rb"\1", line.rstrip(b"\n"))
        for line in lines
        if line.startswith((b"ALTER ", b"GRANT "))
    }
