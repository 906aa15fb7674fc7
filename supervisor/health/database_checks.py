"""Check that the services use the database servers that they bind.

A server is *idle* while it has neither data nor clients. Its host publishes that with its results,
and a client's host then looks for a SQLite file in which the client stores its data instead.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from hart.config.layers import get_path
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_url import URL_BIND, URL_PATH, get_server_kind
from steadlib.errors import SteadError
from supervisor.api.host import Host
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.data.observer import get_data_dir, get_kind
from supervisor.fleet.data.worker_tasks import run_task
from supervisor.health.check_report_fact import read_member_report
from supervisor.health.process_checks import is_up
from supervisor.health.success_cache import Successes
from supervisor.model.backups.tasks import ReadUsage
from supervisor.model.database_usage import describe_idle_server
from supervisor.model.spec.spec import Bind
from supervisor.service.instance import Service
lazy from supervisor.backups.database_usage import find_sqlite_file

RECHECK_S: Final = 600.0  # A query starts a process, and a search reads every file's first bytes.


def _lacks_url(client: Service, group: str) -> bool:
    if not client.run.cfg or Bind(URL_BIND, group) not in client.spec.binds:
        return False
    return get_path(client.run.cfg, URL_PATH) is None


class DatabaseChecks:
    """The checks of one host. A server that has once been in use is not asked again."""

    def __init__(self, host: Host, successes: Successes) -> None:
        self._host, self._successes = host, successes
        self._is_idle: dict[str, bool] = {}  # By server.
        self._sqlite_files: dict[str, str] = {}  # By client.

    async def list_idle_servers(self, declaration: Declaration) -> tuple[str, ...]:
        """Return the groups of this host's idle servers that a service binds."""
        servers = [
            service
            for name, service in sorted(self._host.services.items())
            if get_kind(service.run.prepared) in BACKING_SERVICES
            if is_up(service) and declaration.list_clients(name)
        ]
        await asyncio.gather(*map(self._read_usage, servers))
        idle = (server for server in servers if self._is_idle.get(server.name))
        return tuple(str(server.spec.service_group) for server in idle)

    async def _read_usage(self, server: Service) -> None:
        key = (ReadUsage, server.name)
        if self._is_idle.get(server.name) is False or self._successes.is_recent(key, RECHECK_S):
            return
        self._successes.record(key)
        self._is_idle.pop(server.name, None)
        with suppress(SteadError, OSError):  # Its health check reports a failing server.
            task = ReadUsage(service=server.name, kind=get_kind(server.run.prepared))
            self._is_idle[server.name] = (await run_task(self._host, task)).is_idle

    async def check_client(self, client: Service, group: str) -> list[Finding]:
        """Report that all members of a bound group are idle, or that a client lacks its URL."""
        if _lacks_url(client, group):
            text = "DATABASE_URL is not set, so it is not using its PostgreSQL database"
            return [Finding(Kind.FAILED, text, "", "stead apply")]
        host = self._host
        members = host.census.serving_members(group)
        reports = (read_member_report(host, member) for member in members)
        names = [bind.name for bind in client.spec.binds if bind.group == group]
        kind = next(filter(BACKING_SERVICES.__contains__, map(get_server_kind, names)), "")
        if not (kind and members and all(group in report.idle_servers for report in reports)):
            return []
        sqlite_file = await self._find_sqlite_file(client) if BACKING_SERVICES[kind].account else ""
        # An application whose plan does not name the server may await its move from SQLite.
        has_url = URL_BIND in names
        source = "DATABASE_URL" if has_url else "[connections] in the plan"
        text, advice = describe_idle_server(kind, sqlite_file, source)
        is_failure = bool(sqlite_file) and not has_url
        return [Finding(Kind.FAILED if is_failure else Kind.NOTICE, text, "", advice)]

    async def _find_sqlite_file(self, client: Service) -> str:
        if self._host.data_guard.is_shared(client.name):
            return ""  # A share may hang, and its probe reports a SQLite database.
        key = (find_sqlite_file, client.name)
        if not self._successes.is_recent(key, RECHECK_S):
            directories = self._host.root.service(client.name), get_data_dir(client)
            self._sqlite_files[client.name] = await asyncio.to_thread(
                find_sqlite_file, *directories
            )
            self._successes.record(key)
        return self._sqlite_files[client.name]
