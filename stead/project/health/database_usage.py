"""Report a database server that no process of the application uses."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from hart.runtime.backing_services import BACKING_SERVICES
from stead.project.agent_protocol.database_operations import FindSqliteFile
from stead.project.hosts import Hosts
from stead.project.queries import list_usage_queries
from steadlib.errors import SteadError
from supervisor.features.projects.checks import Check, CheckKind
from supervisor.model.verdict import Level

SUBJECT: Final = "database usage"


def check_usage(hosts: Hosts) -> Iterator[Check]:
    service = hosts.project.service
    binds = {bind for host in hosts.running for bind in host.services[service].binds}
    for query in list_usage_queries(hosts):
        kind, sqlite_file = query.kind, ""
        is_bound = f"{kind}:{service}-{kind}.default" in binds
        if not is_bound and kind != hosts.project.database:
            continue
        try:
            usage = hosts.data_host.call(query)
            if usage.has_data or usage.has_clients:
                continue
            if BACKING_SERVICES[kind].account:
                files = (host.call(FindSqliteFile(service)) for host in hosts.running)
                sqlite_file = next(filter(None, files), "")
        except SteadError as error:
            saw = f"the statistics of {service}-{kind} cannot be read ({error.cause})"
            yield Check(kind=CheckKind.OTHER, result=Level.UNVERIFIED, subject=SUBJECT, saw=saw)
        else:
            yield describe_idle_server(kind, sqlite_file, is_bound=is_bound)


def describe_idle_server(kind: str, sqlite_file: str, *, is_bound: bool) -> Check:
    """Describe a server without data or clients.

    That alone is no failure, because the application may connect later. A server that only
    stead.toml asks for may also be waiting for a move from SQLite.
    """
    server = BACKING_SERVICES[kind]
    saw = f"{server.title} has no {'tables' if server.account else 'keys'} and no clients"
    source = "[connections] in the plan" if is_bound else "DATABASE_URL"
    if sqlite_file:
        result = Level.FAILED if is_bound else Level.AT_RISK
        saw = f"the application uses the SQLite file {sqlite_file}, while {saw}"
        advice = (
            f"make the application read {source}, set the variable that selects its database "
            "engine, and run its migrations; if the file is not needed, delete it with `stead run`"
        )
    else:
        result, saw = Level.UNVERIFIED, f"{saw}, so the application may not be using it"
        advice = f"unless the application connects later, check that it reads {source}"
        if server.account:
            advice += ", and run its migrations, for example in hooks/release"
    return Check(kind=CheckKind.OTHER, result=result, subject=SUBJECT, saw=saw, advice=advice)
