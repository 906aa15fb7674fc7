"""Dump an entire MariaDB server, and build a new server from a dump.

A dump is a directory that contains these files:

- `databases.sql` holds all databases, dumped in a single transaction.
- `accounts.sql` holds the users, roles, privileges and time zone tables.
- `options` holds the server settings that affect how the dump is interpreted.
"""

from __future__ import annotations

import re
import secrets
import shutil
from collections.abc import Collection
from pathlib import Path
from typing import Final

from supervisor.backups.database_backups.dump_comparison import find_differences, summarize_mariadb
from supervisor.backups.programs import ProgramRunner

DATA_SUBDIRECTORY: Final = "tables"  # MariaDB's data directory, relative to that of the service.
SYSTEM_DATABASES: Final = ("information_schema", "performance_schema", "mysql", "sys")
PACKET_SIZE_OPTION: Final = "--max-allowed-packet=1G"
DUMP_DATABASES_OPTIONS: Final = (
    "--single-transaction",
    "--routines",
    "--events",
    "--hex-blob",
    "--skip-add-locks",
    "--databases",
    "--",
)
DUMP_ACCOUNTS_OPTIONS: Final = ("--system=users,servers,timezones", "--insert-ignore")
LOAD_SERVER_OPTIONS: Final = (
    "--skip-networking",
    "--socket=mariadb.sock",
    "--event-scheduler=OFF",
    PACKET_SIZE_OPTION,
    "--innodb-flush-log-at-trx-commit=0",
    "--innodb-strict-mode=0",
)
READ_OPTIONS_QUERY: Final = (
    "--execute=SELECT CONCAT('--lower-case-table-names=', @@lower_case_table_names)"
)
# A grant on one table or routine, such as GRANT SELECT ON `app`.`users`.
OBJECT_GRANT: Final = re.compile(rb"GRANT .* ON (?:[A-Z ]+ )?`(?:[^`]|``)+`\.`")
# MariaDB gives this privilege to root and to the user that initializes a server, who may differ
# between the saved and the new server. A dump also prints it ambiguously.
BUILT_IN_GRANT: Final = re.compile(
    rb"GRANT PROXY ON ``@`%` TO `[^`]+`@`localhost` WITH GRANT OPTION;\n"
)
# MariaDB keeps a privilege after its table or routine is dropped, but granting it again fails with
# error 1146 (table) or 1305 (routine).
MISSING_OBJECT_ERROR: Final = re.compile(
    rb"^ERROR (?:1146|1305) \(\w+\) at line (\d+)", re.MULTILINE
)


def build_client_command(runner: ProgramRunner, program: str) -> list[str]:
    """Return the command line for a client that uses the socket in the data directory."""
    return [
        program,
        "--no-defaults",
        "--socket=mariadb.sock",
        f"--user={runner.account.user}",
        "--default-character-set=utf8mb4",
        PACKET_SIZE_OPTION,
    ]


def list_databases(server: ProgramRunner) -> list[str]:
    # Hexadecimal names are safe to split at whitespace.
    query = "--execute=SELECT HEX(schema_name) FROM information_schema.schemata ORDER BY 1"
    names = [
        bytes.fromhex(line).decode()
        for line in server.run(
            *build_client_command(server, "mariadb"), "--skip-column-names", query
        ).split()
    ]
    return [name for name in names if name not in SYSTEM_DATABASES]


def dump(runner: ProgramRunner, target: Path, skip: Collection[str] = ()) -> list[str]:
    """Dump the running server whose data is in `runner.directory`, and return any warnings."""
    server = runner.with_directory(runner.directory / DATA_SUBDIRECTORY)
    (target / "databases.sql").touch()
    if names := [name for name in list_databases(server) if name not in skip]:
        server.run(
            *build_client_command(server, "mariadb-dump"),
            *DUMP_DATABASES_OPTIONS,
            *names,
            target=target / "databases.sql",
        )
    server.run(
        *build_client_command(server, "mariadb-dump"),
        *DUMP_ACCOUNTS_OPTIONS,
        target=target / "accounts.sql",
    )
    server.run(
        *build_client_command(server, "mariadb"),
        "--skip-column-names",
        READ_OPTIONS_QUERY,
        target=target / "options",
    )
    return []


def add_single_database(_: ProgramRunner, script: Path, name: str, target: Path) -> None:
    """Append a single-database script, which lacks CREATE DATABASE, to the dump in `target`."""
    with (target / "databases.sql").open("ab") as databases, script.open("rb") as single:
        databases.write(
            f"CREATE DATABASE `{name}` CHARACTER SET utf8mb4;\nUSE `{name}`;\n".encode()
        )
        shutil.copyfileobj(single, databases)
    script.unlink()
    # Create the user because views need their definer. The service sets the real password.
    if not (accounts := target / "accounts.sql").exists():
        create = f"CREATE USER `{name}`@`%` IDENTIFIED BY '{secrets.token_hex(32)}';"
        accounts.write_text(f"{create}\nGRANT ALL PRIVILEGES ON `{name}`.* TO `{name}`@`%`;\n")


def load(runner: ProgramRunner, source: Path, *, compare: bool) -> list[str]:
    """Build a server in `runner.directory` from a dump, and return any differences from it."""
    server_command = _create_empty_server(runner)
    server = runner.with_directory(runner.directory / DATA_SUBDIRECTORY)
    client = build_client_command(server, "mariadb")
    options = (source / "options").read_text().split() if (source / "options").exists() else []
    lines = (source / "accounts.sql").read_bytes().splitlines(keepends=True)
    statements = [line for line in lines if not BUILT_IN_GRANT.fullmatch(line)]
    # Grants on tables and routines can only be applied after the databases have been loaded.
    object_grants = [line for line in statements if OBJECT_GRANT.match(line)]
    early_statements = (line for line in statements if not OBJECT_GRANT.match(line))
    (source / "before.sql").write_bytes(b"".join(early_statements))
    with server.serve(
        [*server_command, *LOAD_SERVER_OPTIONS, *options],
        is_ready=lambda: server.try_run(*client, "--execute=DO 1").ok,
    ):
        # Load the accounts first, because views and events need their definers and time zones.
        for script in ("before.sql", "databases.sql"):
            server.run(*client, "--binary-mode", "--comments", source=source / script)
        obsolete = grant_on_objects(server, source, object_grants)
        grants = {line for line in statements if line.startswith(b"GRANT ")} - obsolete
        return compare_with_dump(server, source, grants) if compare else []


def _create_empty_server(runner: ProgramRunner) -> list[str]:
    """Initialize a data directory, and return the command that starts a server on it."""
    mariadbd = Path(runner.run("sh", "-c", "command -v mariadbd").strip())
    package = mariadbd.parent.parent  # The program is PACKAGE/bin/mariadbd.
    path_options = [
        "--no-defaults",
        f"--basedir={package}",
        # The server's user cannot follow a pinned path (see work_directory.py).
        f"--datadir={runner.directory.resolve() / DATA_SUBDIRECTORY}",
    ]
    user = runner.account.user
    # These options must match those in the package's init hook.
    account_options = [
        f"--auth-root-socket-user={user}",
        "--auth-root-authentication-method=socket",
    ]
    runner.run(
        "mariadb-install-db",
        *path_options,
        f"--user={user}",
        *account_options,
        "--skip-test-db",
        "--skip-name-resolve",
        "--force",
    )
    runner.run("chmod", "700", DATA_SUBDIRECTORY)
    return ["mariadbd", *path_options, f"--user={user}"]


def grant_on_objects(server: ProgramRunner, source: Path, grants: list[bytes]) -> set[bytes]:
    """Apply grants on tables and routines, and return the grants whose object no longer exists."""
    (source / "after.sql").write_bytes(b"".join(grants))
    errors = server.try_run(
        *build_client_command(server, "mariadb"), "--force", source=source / "after.sql"
    ).error_output
    return {grants[int(line_number) - 1] for line_number in MISSING_OBJECT_ERROR.findall(errors)}


def compare_with_dump(server: ProgramRunner, source: Path, grants: set[bytes]) -> list[str]:
    dump_command = build_client_command(server, "mariadb-dump")
    missing = sorted(grants - set(server.read_lines(*dump_command, *DUMP_ACCOUNTS_OPTIONS)))
    differences: list[str] = []
    for line in missing:
        grant, _, _credentials = line.partition(b" IDENTIFIED ")
        differences.append(f"{grant.decode(errors='replace').strip()} cannot be restored")
    with (source / "databases.sql").open("rb") as lines:
        saved = summarize_mariadb(lines)
    names = list_databases(server)
    restored = (
        summarize_mariadb(server.read_lines(*dump_command, *DUMP_DATABASES_OPTIONS, *names))
        if names
        else {}
    )
    return differences + find_differences(saved, restored)
