"""Replace the application's PostgreSQL database with a dump, and keep the former database."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial
from typing import BinaryIO

from hart.runtime.postgresql_variant import POSTGRESQL
from stead.hosts import running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.database.access import Database
from stead.hosts.database.operations import LoadDump, SwapDatabase
from stead.hosts.pause import Application
from stead.hosts.protocol import CHUNK_SIZE
from steadlib.cli.console import say, show_outcome
from steadlib.errors import ConflictError, ServiceError, SteadError, UsageError
from supervisor.base import clock


def require_postgresql(database: Database, shell_command: str) -> None:
    if database.kind != POSTGRESQL:
        raise UsageError(
            database.server,
            "is not PostgreSQL, the only server that this command supports",
            next=f"make a backup, then run a file of commands with: {shell_command} < FILE",
        )


def confirm_import(database: Database, restarted: str, *, yes: bool) -> None:
    steps = [
        f"replace the database of {database.service}, including its grants and settings",
        f"restart {restarted}, and run any release hook again",
    ]
    confirm_plan(steps, yes=yes)


def show_result(former: str, shell_command: str, *, as_json: bool) -> None:
    show_outcome(
        {"former_database": former},
        f"imported; to delete the former data: {shell_command} -- -c 'DROP DATABASE {former}'",
        as_json=as_json,
    )


def require_current_hosts(application: Application) -> None:
    for instance in application.instances:
        if not instance.host.supports_replaced_data:
            raise ConflictError(
                instance.host.shown_name,
                "runs a version of Stead that would not migrate the imported data",
                next="upgrade it with stead apply, or in a project with stead up",
            )


def replace_database(database: Database, application: Application, file: BinaryIO) -> str:
    """Import a dump while the hosts are locked, and return the name of the former database."""
    require_current_hosts(application)
    running_jobs.finish(application.job_scope)
    host, service, bound = database.host, database.service, database.bound
    dump = iter(partial(file.read, CHUNK_SIZE), b"")
    host.say("uploading the dump")
    try:
        omitted = host.call(LoadDump(service, bound), source=dump, told=host.say)
    except SteadError as error:
        error.cause += "; the database is unchanged"
        raise
    if omitted:
        say(f"omitted from the dump: {', '.join(omitted)}")
    former = f"before_import_{datetime.fromtimestamp(clock.wall(), UTC):%Y%m%d_%H%M%S}"
    running_jobs.finish(application.job_scope)  # Another run may have begun during the upload.
    active = application.list_active()
    was_ready = any(item.host.services[item.service].ready for item in active)
    try:
        application.stop(application.instances, replaces_data=True)
        host.call(SwapDatabase(service, former, bound))
    except SteadError:
        application.start(active)
        raise
    try:
        application.start(active)
    except ServiceError as error:
        if not was_ready:
            error.cause += f"\nthe dump was imported, and the former database is kept as {former}"
            raise
        say(f"{service} does not start with the imported data; switching back to {former}")
        application.stop(active)
        host.call(SwapDatabase(service, former, bound, is_revert=True))
        say("the former database is in use again")
        application.start(active)
        error.cause += f"\nthe import was rolled back, and is kept as the database {former}_failed"
        raise
    return former
