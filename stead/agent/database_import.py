"""Load a dump into a new PostgreSQL database, and swap that with the application's database."""

from __future__ import annotations

import codecs
import gzip
import secrets
import tempfile
import zlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from hart.runtime.database_data import read_extensions
from hart.runtime.postgresql_variant import POSTGRESQL
from stead.agent.channel import Channel
from stead.agent.database_servers import create_runner, log_in_as_application, read_login
from stead.hosts.database import sql_script
from stead.hosts.database.operations import (
    DatabaseLogin,
    LoadDump,
    SwapDatabase,
)
from steadlib.errors import ConflictError, FormatError, ServiceError, SteadError
from steadlib.limits import MIB
from supervisor.backups.database_backups import postgresql
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import ProgramRunner

LOADED: Final = "stead_import"
DROP_LOADED: Final = f"DROP DATABASE IF EXISTS {LOADED} WITH (FORCE)"
# A dump has the rows that users have added to an extension's tables, such as spatial_ref_sys.
LIST_EXTENSION_GRANTS: Final = (
    "SELECT format('GRANT SELECT, INSERT, UPDATE ON %s TO %s', unnest(extconfig)::regclass, "
    "datdba::regrole) FROM pg_extension, pg_database WHERE datname = current_database()"
)
HEADER_SIZE: Final = 512
# Heroku installs extensions in this schema, and has it in the server's search path.
FIND_HEROKU_SCHEMA: Final = "SELECT to_regnamespace('heroku_ext')"
# VACUUM fails if the dump has left a transaction open, whose rows would otherwise vanish.
FINISH: Final = "VACUUM (ANALYZE)"


class Access(NamedTuple):
    """The owner of a database, and whether the server's other accounts are locked out."""

    owner: str
    is_private: bool


def load_dump(request: LoadDump, channel: Channel) -> list[str]:
    chunks = channel.receive_chunks()
    try:
        server = postgresql.connect(create_runner(request.bound))
        login = read_login(POSTGRESQL, request.bound)
        access, scratch = read_access(server, login), server.directory.parent
        server = replace(server, guard=DiskGuard(scratch, server.directory))
        with spool(chunks, scratch, server.guard) as dump:
            channel.say("loading the dump into a new database")
            return load(server, login, access, dump, scratch)
    finally:
        for _ in chunks:  # The client reads the reply only after it has sent everything.
            pass


def read_access(server: ProgramRunner, login: DatabaseLogin) -> Access:
    """Describe a database on a shared server, or raise an error unless the login owns it."""
    row = execute(
        server,
        "SELECT pg_get_userbyid(datdba), has_database_privilege('public', oid, 'CONNECT') "  # noqa: S608
        f"FROM pg_database WHERE datname = '{login.database}' "
        f"AND pg_has_role('{login.user}', datdba, 'MEMBER')",
    )
    if not row:
        raise ConflictError(
            f"the database {login.database}",
            f"does not exist, or does not belong to {login.user}",
            next="stead status",
        )
    owner, _, is_public = row.rpartition("|")
    return Access(owner, is_private=is_public != "t")


def create_empty_database(server: ProgramRunner, access: Access) -> None:
    """Create the database for the dump. It opens only once it has its privileges."""
    options = f'OWNER "{access.owner}" TEMPLATE template0 ALLOW_CONNECTIONS false'
    execute(server, DROP_LOADED, f"CREATE DATABASE {LOADED} {options}")
    if access.is_private:
        execute(server, f"REVOKE ALL ON DATABASE {LOADED} FROM PUBLIC")
    execute(server, f"ALTER DATABASE {LOADED} ALLOW_CONNECTIONS true")


@contextmanager
def spool(chunks: Iterable[bytes], directory: Path, guard: DiskGuard) -> Iterator[Path]:
    """Store data in a file without a name, which disappears even if this process is killed."""
    with tempfile.TemporaryFile(dir=directory) as file:
        unchecked_size = 0
        for chunk in chunks:
            unchecked_size += file.write(chunk)
            if unchecked_size > MIB:
                unchecked_size = 0
                guard.check()
        file.flush()
        yield Path(f"/proc/self/fd/{file.fileno()}")


def load(
    server: ProgramRunner, login: DatabaseLogin, access: Access, dump: Path, scratch: Path
) -> list[str]:
    """Load a dump completely or not at all, and return the kinds of omitted statements."""
    omitted: set[str] = set()
    extensions = dict.fromkeys(sorted(read_extensions(server.directory)), "public")
    statements = sql_script.adapt(read_sql(server, dump, scratch), extensions, omitted)
    client = log_in_as_application(server, login, LOADED)
    options = "-c statement_timeout=0 -c client_min_messages=error"
    client = client.with_directory(client.directory, PGOPTIONS=options)
    with spool(statements, scratch, server.guard) as script:
        create_empty_database(server, access)
        try:
            create_extensions(server, extensions, access.owner)
            arguments = ["--output=/dev/null", "--file=-", f"--command={FINISH}"]
            # This disables psql's own commands, except in old minor versions, which lack it.
            restrict = f"--command=\\restrict {secrets.token_hex()}"
            if client.try_run(*postgresql.PSQL, restrict).ok:
                arguments.insert(0, restrict)
            client.run(*postgresql.PSQL, *arguments, source=script)
            if execute(client, FIND_HEROKU_SCHEMA):
                path = '"$user", public, heroku_ext'
                execute(client, f"ALTER DATABASE {LOADED} SET search_path = {path}")
        except SteadError as error:
            with suppress(SteadError):  # The first guard may have found the disk full.
                execute(replace(server, guard=DiskGuard()), DROP_LOADED)
            error.next = error.next or (
                "correct the dump; if it needs vector, postgis or a newer server, deploy that "
                "first, in a project with postgresql-extensions or postgresql-version in stead.toml"
            )
            raise
    return sorted(omitted)


def read_sql(server: ProgramRunner, dump: Path, scratch: Path) -> Iterator[bytes]:
    """Yield the lines of SQL in a script or an archive, either of which may be compressed."""
    with ExitStack() as stack:
        file = stack.enter_context(dump.open("rb"))
        if file.peek().startswith(b"\x1f\x8b"):
            dump = stack.enter_context(spool(decompress(dump), scratch, server.guard))
            file = stack.enter_context(dump.open("rb"))
        header = file.read(HEADER_SIZE)
        if header.startswith((b"PGDMP", b"toc.dat\0")):
            try:
                yield from server.read_lines("pg_restore", "--file=-", source=dump)
            except ServiceError as error:
                error.next = (
                    "check that the file is complete; if its pg_dump is newer than this server, "
                    "convert it first: pg_restore --file=dump.sql FILE"
                )
                raise
        elif b"\0" in header:
            raise FormatError(
                "the dump",
                "is neither SQL in UTF-8 nor an archive of pg_dump",
                next="decompress the file, or create it with: pg_dump --format=custom --file=FILE",
            )
        else:
            file.seek(len(codecs.BOM_UTF8) if header.startswith(codecs.BOM_UTF8) else 0)
            yield from file


def decompress(path: Path) -> Iterator[bytes]:
    try:
        with gzip.open(path) as file:
            yield from iter(partial(file.read, MIB), b"")
    except (EOFError, gzip.BadGzipFile, zlib.error) as error:
        raise sql_script.build_error(f"cannot be decompressed: {error}") from error


def create_extensions(server: ProgramRunner, schemas: Mapping[str, str], owner: str) -> None:
    """Create the extensions as the superuser, before any of the dump's code exists."""
    admin = server.with_directory(server.directory, PGDATABASE=LOADED)
    for name, schema in schemas.items():
        if schema != "pg_catalog":
            execute(admin, f'CREATE SCHEMA IF NOT EXISTS "{schema}" AUTHORIZATION "{owner}"')
        execute(admin, f'CREATE EXTENSION IF NOT EXISTS "{name}" SCHEMA "{schema}" CASCADE')
    for statement in execute(admin, LIST_EXTENSION_GRANTS).splitlines():
        execute(admin, statement)


def swap_database(request: SwapDatabase) -> None:
    server = postgresql.connect(create_runner(request.bound))
    database = request.bound.database
    if request.is_revert:  # The application may have written to the imported data.
        swap(server, database, incoming=request.former, outgoing=f"{request.former}_failed")
        return
    try:
        swap(server, database, incoming=LOADED, outgoing=request.former)
    except ServiceError:
        execute(server, DROP_LOADED)
        raise


def swap(server: ProgramRunner, database: str, *, incoming: str, outgoing: str) -> None:
    """Rename both databases in one transaction."""
    if database == "postgres":  # A session cannot rename its own database.
        server = server.with_directory(server.directory, PGDATABASE="template1")
    execute(
        server,
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity "  # noqa: S608
        f"WHERE datname IN ('{database}', '{incoming}');"
        f'ALTER DATABASE "{database}" RENAME TO {outgoing};'
        f'ALTER DATABASE {incoming} RENAME TO "{database}"',
    )


def execute(client: ProgramRunner, *commands: str) -> str:
    return client.run(*postgresql.PSQL, *(f"--command={sql}" for sql in commands)).strip()


OPERATIONS = (load_dump, swap_database)
