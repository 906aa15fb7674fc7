"""Remember the services of each host, even after its ring has forgotten the host.

A host that is off starts its old releases again, so it still needs every security fix.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import Final

from depot.messages import HostedService, ReportedHost
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from steadlib.limits import RUNNING_REPORT_S

REPORT_LIFETIME_US: Final = int(RUNNING_REPORT_S * 1e6)
REPORT_OVERDUE_US: Final = 86_400 * 1_000_000  # A ring reports at least once a day.


def store_hosts(
    writer: SqliteWriter, ring: str, hosts: Mapping[str, ReportedHost], origins: Collection[str]
) -> None:
    """Update the services of the reported hosts, and keep those of all others."""
    writer.execute(
        "DELETE FROM reported_hosts WHERE reported_us < ?", writer.at_us - REPORT_LIFETIME_US
    )
    # The key has no account, because the hosts of a ring may report with different ones.
    for origin in origins if hosts else ():
        rows = writer.reader.fetch_all("SELECT * FROM reported_hosts WHERE origin = ?", origin)
        stored = {row["member"]: json.loads(row["services"]) for row in rows}
        for member, host in hosts.items():
            services = json.dumps(merge_services(stored.get(member), host, origin))
            row = (member, origin, ring, host.name, services, int(host.reachable), writer.at_us)
            writer.execute(
                "DELETE FROM reported_hosts WHERE member = ? AND origin = ?", member, origin
            )
            writer.execute("INSERT INTO reported_hosts VALUES (?, ?, ?, ?, ?, ?, ?)", *row)


def merge_services(
    stored: dict[str, str] | None, host: ReportedHost, origin: str
) -> dict[str, str] | None:
    """Return a host's services of one origin, or None if nothing is known about them."""
    if not (host.complete or host.services):
        return stored
    services = host.services if host.complete else (stored or {}) | host.services
    return {group: ident for group, ident in services.items() if ident.startswith(f"{origin}/")}


def list_unknown_hosts(reader: SqliteReader, origins: Collection[str], at_us: int) -> list[str]:
    query = "SELECT * FROM reported_hosts WHERE services = 'null' AND reported_us >= ?"
    rows = reader.fetch_all(query, at_us - REPORT_LIFETIME_US)
    return sorted(
        {row["name"] for row in rows if row["origin"] in origins and not row["is_reachable"]}
    )


def list_services(
    reader: SqliteReader, origins: Collection[str], at_us: int
) -> list[HostedService]:
    """Return the last known services of these origins on all hosts."""
    services, since_us, due_us = [], at_us - REPORT_LIFETIME_US, at_us - REPORT_OVERDUE_US
    for row in reader.fetch_all("SELECT * FROM reported_hosts WHERE reported_us >= ?", since_us):
        if row["origin"] in origins:
            is_current = bool(row["is_reachable"]) and row["reported_us"] >= due_us
            for group, ident in (json.loads(row["services"]) or {}).items():
                services.append(HostedService(row["ring"], group, row["name"], ident, is_current))
    # Older supervisors report only the hosts of each release.
    known = {(service.ring, service.host, service.package) for service in services}
    for row in reader.fetch_all("SELECT * FROM running_releases WHERE reported_us >= ?", since_us):
        for host in json.loads(row["hosts"]) if row["origin"] in origins else ():
            if (row["ring"], host, row["ident"]) not in known:
                is_current = row["reported_us"] >= due_us
                services.append(HostedService(row["ring"], "", host, row["ident"], is_current))
    return sorted(services)
