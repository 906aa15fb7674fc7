"""Describe a project's database servers, and run their client programs."""

from __future__ import annotations

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_data import opens_data, read_collation, read_release_variant
from hart.runtime.server_login import read_server_login
from stead.hosts.agent.channel import Channel
from stead.hosts.protocol import CHUNK_SIZE
from stead.project.agent import databases, group_state
from stead.project.agent.data_directory import DataDirectory
from stead.project.agent.database_backups import mariadb, postgresql, redis
from stead.project.agent.programs import DiskGuard, ProgramRunner
from stead.project.agent.projects import ROOT
from stead.project.agent_protocol.database_operations import (
    CheckDumpable,
    DatabaseLogin,
    DescribePostgresql,
    DumpDatabase,
    FindReleaseForData,
    GetDatabaseLogin,
    PostgresqlRelease,
)
from steadlib.errors import ConflictError
from supervisor.service.data.database_releases import find_release_for_data


def describe_postgresql(request: DescribePostgresql) -> PostgresqlRelease:
    package = InstalledTree(ROOT).get(Ident.parse(request.ident))
    variant = read_release_variant(ROOT, package.ident)
    return PostgresqlRelease(
        ident=str(package.ident),
        version=variant.version,
        extensions=tuple(sorted(variant.extensions)),
        collation=read_collation(package.path),
    )


def find_release(request: FindReleaseForData) -> str:
    package = find_release_for_data(InstalledTree(ROOT), Ident.parse(request.ident), request.name)
    data_dir = ROOT.service(request.name) / "data"
    return str(package.ident) if package and opens_data(ROOT, package.ident, data_dir) else ""


def check_dumpable(request: CheckDumpable) -> None:
    server = postgresql.connect(create_runner(request.service, "postgresql"))
    query = "SELECT min(datname) FROM pg_database WHERE NOT datallowconn AND datname <> 'template0'"
    if name := server.run(*postgresql.PSQL, f"--command={query}").strip():
        raise ConflictError(
            f"the database {name}",
            "does not accept connections, so its data cannot be moved",
            next="drop it, or set ALLOW_CONNECTIONS with ALTER DATABASE",
        )


def get_login(request: GetDatabaseLogin) -> DatabaseLogin:
    server = BACKING_SERVICES[request.kind]
    group = group_state.export_group(f"{request.service}-{request.kind}.default")
    login = read_server_login(request.kind, group.config)
    generated = group.secrets.get(server.password_key, "")
    password = generated if login.literal is None else login.literal
    return DatabaseLogin(
        group.config.get("port", server.port), password, login.user, login.database
    )


def read_login(server: ProgramRunner) -> DatabaseLogin:
    service, _, kind = server.service.rpartition("-")
    return get_login(GetDatabaseLogin(service, kind))


def create_runner(service: str, kind: str) -> ProgramRunner:
    name = f"{service}-{kind}"
    data_dir = DataDirectory.locate(service, name).path
    return databases.create_program_runner(
        name, databases.find_package(name), data_dir, DiskGuard(data_dir)
    )


def log_in_as_application(server: ProgramRunner, database: str) -> ProgramRunner:
    """Return a runner for PostgreSQL sessions that have only the application's privileges."""
    login = read_login(server)
    return server.with_directory(
        server.directory,
        PGHOST="127.0.0.1",
        PGUSER=login.user,
        PGPASSWORD=login.password,
        PGDATABASE=database,
        PGOPTIONS="",
    )


def prepare_shell(
    runner: ProgramRunner, kind: str, *, is_admin: bool
) -> tuple[ProgramRunner, list[str]]:
    """Return the runner and the command of a server's interactive client."""
    database = read_login(runner).database
    if kind == "redis":
        client, address = redis.connect(runner)
        return client, ["redis-cli", *address]
    if kind == "mariadb":
        client = runner.with_directory(runner.directory / mariadb.DATA_SUBDIRECTORY)
        return client, [*mariadb.build_client_command(client, "mariadb"), f"--database={database}"]
    server = postgresql.connect(runner)
    if not is_admin:
        server = log_in_as_application(server, database)
    env = {"PGDATABASE": database, "PGOPTIONS": "", "PGCLIENTENCODING": "UTF8"}
    return server.with_directory(server.directory, **env), ["psql", "--set=ON_ERROR_STOP=1"]


def dump_database(request: DumpDatabase, channel: Channel) -> None:
    runner = create_runner(request.service, request.kind)
    database = read_login(runner).database
    if request.kind == "redis":
        client, address = redis.connect(runner)
        command = ["redis-cli", *address, "--rdb", "-"]
    elif request.kind == "mariadb":
        client = runner.with_directory(runner.directory / mariadb.DATA_SUBDIRECTORY)
        program = mariadb.build_client_command(client, "mariadb-dump")
        command = [*program, *mariadb.DUMP_DATABASES_OPTIONS, database]
    else:
        client = postgresql.connect(runner)
        options = ["--no-owner", "--no-privileges"] if request.is_plain else ["--format=custom"]
        command = ["pg_dump", *options, database]
    with client.open_output(*command) as output:
        while chunk := output.read(CHUNK_SIZE):
            channel.write(chunk)


OPERATIONS = (check_dumpable, describe_postgresql, find_release, get_login, dump_database)
