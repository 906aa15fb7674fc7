"""Describe the database servers on this host, and run their client programs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from hart.config.secret_reference import reference_in
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.server_login import read_server_login
from stead.agent.channel import Channel
from stead.agent.group_settings import read_config, read_secrets
from stead.hosts.database.operations import (
    BoundDatabase,
    DatabaseLogin,
    DumpDatabase,
    GetDatabaseLogin,
)
from stead.hosts.protocol import CHUNK_SIZE
from steadlib.errors import NotFoundError
from supervisor.backups import databases
from supervisor.backups.backup_manifest import GroupSettings
from supervisor.backups.database_backups import mariadb, postgresql, redis
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import ProgramRunner
from supervisor.client.local_root import ROOT


def get_login(request: GetDatabaseLogin) -> DatabaseLogin:
    return read_login(request.kind, request.bound)


def read_login(kind: str, bound: BoundDatabase) -> DatabaseLogin:
    group = read_usable_settings(bound.group)
    port = group.config.get("port", BACKING_SERVICES[kind].port)
    return DatabaseLogin(port, find_bound_password(kind, bound, group), bound.user, bound.database)


def read_usable_settings(group: str) -> GroupSettings:
    """Return a group's settings without the secrets that only other hosts can read.

    After the loss of a host, these include the values that have been replaced.
    """
    secrets, _unreadable = read_secrets(group)
    return GroupSettings(config=read_config(group), secrets=secrets)


def find_bound_password(kind: str, bound: BoundDatabase, group: GroupSettings) -> str:
    """Return the password that a server's configuration gives to a service."""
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


def create_runner(bound: BoundDatabase) -> ProgramRunner:
    name = bound.server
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
    kind: str, bound: BoundDatabase, *, is_admin: bool
) -> tuple[ProgramRunner, list[str]]:
    """Return the runner and the command of a server's interactive client."""
    runner, database = create_runner(bound), bound.database
    if kind == "redis":
        client, address = redis.connect(runner)
        return client, ["redis-cli", *address]
    if kind == "mariadb":
        client = runner.with_directory(runner.directory / mariadb.DATA_SUBDIRECTORY)
        return client, [*mariadb.build_client_command(client, "mariadb"), f"--database={database}"]
    server = postgresql.connect(runner)
    if not is_admin:
        server = log_in_as_application(server, read_login(kind, bound), database)
    env = {"PGDATABASE": database, "PGOPTIONS": "", "PGCLIENTENCODING": "UTF8"}
    return server.with_directory(server.directory, **env), ["psql", "--set=ON_ERROR_STOP=1"]


def dump_database(request: DumpDatabase, channel: Channel) -> None:
    runner, database = create_runner(request.bound), request.bound.database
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


OPERATIONS = (
    get_login,
    dump_database,
)
