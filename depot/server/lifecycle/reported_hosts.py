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
NAME_LIFETIME_US: Final = 90 * REPORT_OVERDUE_US  # Answers name an expired host for this long.


def store_hosts(
    writer: SqliteWriter,
    ring: str,
    hosts: Mapping[str, ReportedHost],
    account_id: int,
    origins: Collection[str],
) -> None:
    """Update the services of the reported hosts, and keep those of all others."""
    writer.execute(
        "DELETE FROM reported_hosts WHERE reported_us < ?", writer.at_us - NAME_LIFETIME_US
    )
    query = "SELECT * FROM reported_hosts WHERE account_id = ? AND origin = ?"
    delete = "DELETE FROM reported_hosts WHERE account_id = ? AND member = ? AND origin = ?"
    insert = "INSERT INTO reported_hosts VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)"
    for origin in origins if hosts else ():
        stored = {row["member"]: row for row in writer.reader.fetch_all(query, account_id, origin)}
        for member, host in hosts.items():
            services = {
                group: ident
                for group, ident in host.services.items()
                if ident.startswith(f"{origin}/")
            }
            was_complete = host.complete
            if not host.complete and member in stored:
                services = json.loads(stored[member]["services"]) | services
                was_complete = stored[member]["was_complete"]
            key, flags = (account_id, member, origin), map(int, (host.reachable, was_complete))
            writer.execute(delete, *key)
            writer.execute(
                insert, *key, ring, host.name, json.dumps(services), *flags, writer.at_us
            )


def list_unknown_hosts(reader: SqliteReader, origins: Collection[str], at_us: int) -> list[str]:
    query = "SELECT * FROM reported_hosts WHERE was_complete = 0 AND reported_us >= ?"
    rows = reader.fetch_all(query, at_us - REPORT_LIFETIME_US)
    return sorted({row["name"] for row in rows if row["origin"] in origins})


def list_expired_hosts(reader: SqliteReader, origins: Collection[str], at_us: int) -> list[str]:
    """Return the hosts whose services no longer count, although they never left their rings."""
    query = "SELECT * FROM reported_hosts WHERE services <> '{}' AND reported_us < ?"
    rows = reader.fetch_all(query, at_us - REPORT_LIFETIME_US)
    return sorted({row["name"] for row in rows if row["origin"] in origins})


def list_services(
    reader: SqliteReader, origins: Collection[str], at_us: int
) -> list[HostedService]:
    """Return the last known services of these origins on all hosts."""
    services, since_us, due_us = [], at_us - REPORT_LIFETIME_US, at_us - REPORT_OVERDUE_US
    for row in reader.fetch_all("SELECT * FROM reported_hosts WHERE reported_us >= ?", since_us):
        if row["origin"] in origins:
            is_current = bool(row["is_reachable"]) and row["reported_us"] >= due_us
            for group, ident in json.loads(row["services"]).items():
                services.append(HostedService(row["ring"], group, row["name"], ident, is_current))
    # Some stored reports name only the hosts of each release.
    known = {(service.ring, service.host, service.package) for service in services}
    for row in reader.fetch_all("SELECT * FROM running_releases WHERE reported_us >= ?", since_us):
        for host in json.loads(row["hosts"]) if row["origin"] in origins else ():
            if (row["ring"], host, row["ident"]) not in known:
                is_current = row["reported_us"] >= due_us
                services.append(HostedService(row["ring"], "", host, row["ident"], is_current))
    return sorted(set(services))
