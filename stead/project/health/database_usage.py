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
from supervisor.model import database_usage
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
            if not hosts.data_host.call(query).is_idle:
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
    """Describe an idle server. One that only stead.toml asks for may await a move from SQLite."""
    source = "[connections] in the plan" if is_bound else "DATABASE_URL"
    saw, advice = database_usage.describe_idle_server(kind, sqlite_file, source)
    result = Level.UNVERIFIED
    if sqlite_file:
        result = Level.FAILED if is_bound else Level.AT_RISK
    return Check(kind=CheckKind.OTHER, result=result, subject=SUBJECT, saw=saw, advice=advice)
