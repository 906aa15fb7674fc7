"""Describe the database servers of a project or a fleet, and run their client programs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from hart.config.secret_reference import reference_in
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_data import opens_data, read_collation, read_release_variant
from hart.runtime.server_login import read_server_login
from stead.agent.channel import Channel
from stead.hosts.database.operations import (
    BoundDatabase,
    DatabaseLogin,
    DumpDatabase,
    GetDatabaseLogin,
)
from stead.hosts.protocol import CHUNK_SIZE
from stead.project.agent import group_state
from stead.project.agent.projects import read_applied_config
from stead.project.agent.secret_store import read_group_secrets
from stead.project.agent_protocol.database_operations import (
    CheckDumpable,
    DescribePostgresql,
    FindReleaseForData,
    PostgresqlRelease,
)
from stead.project.agent_protocol.operations import ReadConfig
from steadlib.errors import ConflictError, NotFoundError
from supervisor.backups import databases
from supervisor.backups.backup_manifest import GroupSettings
from supervisor.backups.database_backups import mariadb, postgresql, redis
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import ProgramRunner
from supervisor.client.local_root import ROOT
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
    server, bound = BACKING_SERVICES[request.kind], request.bound
    if bound:
        group = read_usable_settings(bound.group)
    else:
        group = group_state.export_group(f"{request.service}-{request.kind}.default")
    port = group.config.get("port", server.port)
    if bound:
        password = find_bound_password(request.kind, bound, group)
        return DatabaseLogin(port, password, bound.user, bound.database)
    login = read_server_login(request.kind, group.config)
    generated = group.secrets.get(server.password_key, "")
    password = generated if login.literal is None else login.literal
    return DatabaseLogin(port, password, login.user, login.database)


def read_usable_settings(group: str) -> GroupSettings:
    """Return a group's settings without the secrets that only other hosts can read.

    After the loss of a host, these include the values that have been replaced.
    """
    secrets, _unreadable = read_group_secrets(group)
    return GroupSettings(config=read_applied_config(ReadConfig(group)), secrets=secrets)


def find_bound_password(kind: str, bound: BoundDatabase, group: GroupSettings) -> str:
    """Return the password that a server's configuration gives to a fleet's service."""
    login = read_server_login(kind, group.config)
    is_application = login.user == bound.user
    if is_application and login.literal is not None:
        return login.literal
    table: Mapping[str, Any] = group.config
    if default_account := BACKING_SERVICES[kind].account:
        account = default_account if is_application else bound.user
        table = group.config.get("accounts", {}).get(account, {})
    value = table.get("password", "")
    if reference := reference_in(value):
        owner, _, key = reference.name.partition("/")
        value = (
            group.secrets.get(key) if (reference.source, owner) == ("ring", bound.group) else None
        )
    if value is None or (bound.user and not value):
        raise NotFoundError(
            f"the password of {bound.user or 'the server'}",
            f"is not stored in the configuration or the secrets of {bound.group}",
            next="stead apply fleet.toml; or connect with stead database shell --admin",
        )
    return str(value)


def read_database_name(service: str, kind: str, bound: BoundDatabase | None) -> str:
    return bound.database if bound else get_login(GetDatabaseLogin(service, kind)).database


def create_runner(service: str, kind: str, bound: BoundDatabase | None = None) -> ProgramRunner:
    name = bound.server if bound else f"{service}-{kind}"
    data_dir = (ROOT.service(name) / "data").resolve()
    return databases.create_program_runner(
        name, databases.find_package(name), data_dir, DiskGuard(data_dir)
    )


def log_in_as_application(
    server: ProgramRunner, login: DatabaseLogin, database: str
) -> ProgramRunner:
    """Return a runner for PostgreSQL sessions that have only the application's privileges."""
    return server.with_directory(
        server.directory,
        PGHOST="127.0.0.1",
        PGUSER=login.user,
        PGPASSWORD=login.password,
        PGDATABASE=database,
        PGOPTIONS="",
    )


def prepare_shell(
    service: str, kind: str, bound: BoundDatabase | None, *, is_admin: bool
) -> tuple[ProgramRunner, list[str]]:
    """Return the runner and the command of a server's interactive client."""
    runner = create_runner(service, kind, bound)
    database = read_database_name(service, kind, bound)
    if kind == "redis":
        client, address = redis.connect(runner)
        return client, ["redis-cli", *address]
    if kind == "mariadb":
        client = runner.with_directory(runner.directory / mariadb.DATA_SUBDIRECTORY)
        return client, [*mariadb.build_client_command(client, "mariadb"), f"--database={database}"]
    server = postgresql.connect(runner)
    if not is_admin:
        login = get_login(GetDatabaseLogin(service, kind, bound))
        server = log_in_as_application(server, login, database)
    env = {"PGDATABASE": database, "PGOPTIONS": "", "PGCLIENTENCODING": "UTF8"}
    return server.with_directory(server.directory, **env), ["psql", "--set=ON_ERROR_STOP=1"]


def dump_database(request: DumpDatabase, channel: Channel) -> None:
    runner = create_runner(request.service, request.kind, request.bound)
    database = read_database_name(request.service, request.kind, request.bound)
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
