"""Replace the application's PostgreSQL database with a dump, and keep the former database."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime

from stead.hosts import running_jobs
from stead.project import job_scopes
from stead.project.agent_protocol.database_operations import HoldBackups, LoadDump, SwapDatabase
from stead.project.database import pause
from stead.project.hosts import Hosts
from steadlib.cli.console import say
from steadlib.errors import ServiceError, SteadError
from supervisor.base import clock


def replace_database(hosts: Hosts, dump: Iterable[bytes]) -> str:
    """Import a dump while the hosts are locked, and return the name of the former database."""
    host, service = hosts.data_host, hosts.project.service
    host.say("uploading the dump")
    try:
        omitted = host.call(LoadDump(service), source=dump, told=host.say)
    except SteadError as error:
        error.cause += "; the database is unchanged"
        raise
    if omitted:
        say(f"omitted from the dump: {', '.join(omitted)}")
    former = f"before_import_{datetime.fromtimestamp(clock.wall(), UTC):%Y%m%d_%H%M%S}"
    running_jobs.finish(job_scopes.select_project(hosts))
    host.call(HoldBackups(service))
    active = pause.list_active_hosts(hosts)
    was_ready = any(other.services[service].ready for other in active)
    try:
        pause.stop_application(hosts, active)
        host.call(SwapDatabase(service, former))
    except SteadError:
        pause.start_application(hosts, active)
        raise
    try:
        pause.start_application(hosts, active)
    except ServiceError as error:
        if not was_ready:
            error.cause += f"\nthe dump was imported, and the former database is kept as {former}"
            raise
        say(f"{service} does not start with the imported data; switching back to {former}")
        pause.stop_application(hosts, active)
        host.call(SwapDatabase(service, former, is_revert=True))
        say("the former database is in use again")
        pause.start_application(hosts, active)
        error.cause += f"\nthe import was rolled back, and is kept as the database {former}_failed"
        raise
    return former
