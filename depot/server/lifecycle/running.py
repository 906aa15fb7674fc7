"""Tracking of running releases, as reported by `stead sup run --report-releases`.

One host reports for its whole ring, and each report replaces the ring's earlier reports. A report
expires after RUNNING_REPORT_S. A release that disappears from the reports is protected from pruning
(see retention.py) for the same period, because a restarting ring reports before all its hosts are
back.

A report is stored only for origins of which the reporting account is a member, so outsiders cannot
block the deletion of a release. Likewise, an account sees only the hosts that run releases of its
own origins.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

from aiohttp import web
from msgspec import Struct, ValidationError, convert

from depot import routes
from depot.messages import ReleaseUsage, ReportedHost, UsageList, UsageReceipt
from depot.server.access import Scope, Verb
from depot.server.database.schema import ROLES_SUBQUERY
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.lifecycle.reported_hosts import REPORT_LIFETIME_US, store_hosts
from depot.server.request import RequestContext
from depot.server.responses import json_response
from depot.server.store import now_us
from hart.ident import Ident
from steadlib import limits
from steadlib.errors import DeniedError, ErrorCode, FormatError, InputError, LimitError, UsageError
from steadlib.limits import MIB
from steadlib.listing import summarize_names

REPORT_MAX_BYTES: Final = 8 * MIB  # Enough for 1,024 hosts with 200 services each.
RUNNING_RELEASES_MAX: Final = 10_000  # The limit per report.
MEMBER_ID: Final = re.compile(r"[0-9a-f]{32}")  # The ID of a supervisor in its ring.
MAX_NAMED_HOSTS: Final = 3  # The maximum number of hosts named in an error message.


class RunningReport(Struct, frozen=True, kw_only=True):
    """A report of the releases running in one ring.

    `releases` maps each ident to its hosts, and each host to the Unix time in seconds at which it
    started running the release, or 0 if unknown. `replaced_member_ids` lists the supervisors of the
    ring that may have sent earlier reports, which this report replaces.
    """

    ring: str
    reporter_id: str  # The ID of the supervisor that sent the report.
    replaced_member_ids: tuple[str, ...]
    releases: Mapping[str, Mapping[str, int]]
    hosts: Mapping[str, ReportedHost] = {}  # By member ID.


def parse(member: str, value: Any) -> RunningReport:
    """Parse a report from a request body, raising UsageError or LimitError if invalid."""
    if not isinstance(value, dict):
        raise UsageError("this report", "is not a JSON object")
    ring = value.get("ring", "")
    replaces = value.get("replaces", [])
    releases = value.get("releases")
    if (
        not MEMBER_ID.fullmatch(member)
        or not isinstance(replaces, list)
        or not all(_matches(MEMBER_ID, member_id) for member_id in replaces)
    ):
        raise UsageError("this report", "contains a member ID that is not 32 hexadecimal digits")
    if not _is_name(ring, empty=True) or not isinstance(releases, dict):
        raise UsageError("this report", "has an invalid `ring` or `releases` field")
    if len(releases) > RUNNING_RELEASES_MAX or len(replaces) > RUNNING_RELEASES_MAX:
        raise LimitError("this report", f"has more than {RUNNING_RELEASES_MAX} releases")
    for text, hosts in releases.items():
        try:
            Ident.parse_full(text)
        except InputError as error:
            raise UsageError(error.thing, error.cause) from None
        if not isinstance(hosts, dict) or not all(
            _is_name(name) and _is_time(since) for name, since in hosts.items()
        ):
            raise UsageError(f"report entry for {text}", "must map host names to timestamps")
    return RunningReport(
        ring=ring,
        reporter_id=member,
        replaced_member_ids=tuple(replaces),
        releases=releases,
        hosts=_parse_hosts(value.get("hosts", {})),
    )


def _parse_hosts(value: Any) -> dict[str, ReportedHost]:
    with suppress(ValidationError, InputError):
        hosts = convert(value, dict[str, ReportedHost])
        for ident in {ident for host in hosts.values() for ident in host.services.values()}:
            Ident.parse_full(ident)
        if len(hosts) <= RUNNING_RELEASES_MAX and all(
            MEMBER_ID.fullmatch(member) and "".join((host.name, *host.services)).isprintable()
            for member, host in hosts.items()
        ):
            return hosts
    raise UsageError("this report", "has an invalid `hosts` field")


def _matches(pattern: re.Pattern[str], value: Any) -> bool:
    return isinstance(value, str) and pattern.fullmatch(value) is not None


def _is_name(value: Any, *, empty: bool = False) -> bool:
    """Return whether `value` is a valid host or ring name. `empty` allows an empty string."""
    return (
        isinstance(value, str)
        and value.isprintable()
        and (empty or bool(value))
        and len(value) <= limits.FACT_NAME_MAX
    )


def _is_time(value: Any) -> bool:
    """Return whether `value` is a plausible Unix time in seconds."""
    return type(value) is int and 0 <= value < 1 << 40


# Catalog operations.


def store_report(writer: SqliteWriter, report: RunningReport, account_id: int) -> list[str]:
    """Store a report, and return the origins ignored because the account is not a member."""
    writer.execute(
        "DELETE FROM running_releases WHERE reported_us < ?", writer.at_us - REPORT_LIFETIME_US
    )
    # Clear the hosts in the ring's earlier reports, but keep the rows until they expire, so that
    # their releases stay protected from pruning. The `member` column holds a supervisor's ID.
    for member in {report.reporter_id, *report.replaced_member_ids}:
        writer.execute(
            "UPDATE running_releases SET hosts = '{}' WHERE account_id = ? AND member = ?",
            account_id,
            member,
        )
    account_origins = get_account_origins(writer.reader, account_id)
    store_hosts(writer, report.ring, report.hosts, account_id, account_origins)
    ignored_origins: set[str] = set()
    for ident, hosts in report.releases.items():
        origin = ident.partition("/")[0]
        if origin not in account_origins:
            ignored_origins.add(origin)
        elif hosts:
            writer.execute(
                "DELETE FROM running_releases WHERE account_id = ? AND member = ? AND ident = ?",
                account_id,
                report.reporter_id,
                ident,
            )
            row = (
                account_id,
                report.reporter_id,
                ident,
                origin,
                report.ring,
                json.dumps(hosts),
                writer.at_us,
            )
            writer.execute("INSERT INTO running_releases VALUES (?, ?, ?, ?, ?, ?, ?)", *row)
    return sorted(ignored_origins)


def get_account_origins(reader: SqliteReader, account_id: int) -> set[str]:
    # Only constants are interpolated.
    query = f"SELECT m.origin FROM {ROLES_SUBQUERY} m WHERE m.account_id = ?"  # noqa: S608
    return {row["origin"] for row in reader.fetch_all(query, account_id)}


def find_recently_running(reader: SqliteReader, origin: str, at_us: int) -> set[str]:
    """Return the origin's releases reported as running within RUNNING_REPORT_S."""
    rows = reader.fetch_all(
        "SELECT DISTINCT ident FROM running_releases WHERE origin = ? AND reported_us >= ?",
        origin,
        at_us - REPORT_LIFETIME_US,
    )
    return {row["ident"] for row in rows}


def find_hosts(reader: SqliteReader, ident: Ident, at_us: int) -> list[str]:
    """Return the sorted names of the hosts that run a release."""
    query = "SELECT hosts FROM running_releases WHERE origin = ? AND ident = ? AND reported_us >= ?"
    hosts: set[str] = set()
    for row in reader.fetch_all(query, ident.origin, str(ident), at_us - REPORT_LIFETIME_US):
        hosts.update(json.loads(row["hosts"]))
    return sorted(hosts)


def check_not_running(ident: Ident, hosts: Collection[str]) -> None:
    """Raise InputError to prevent the deletion of a release that is running."""
    if hosts:
        cause = f"runs on {summarize_names(list(hosts), limit=MAX_NAMED_HOSTS)}"
        text = f"Deleting running package not allowed '{ident}': it {cause}"
        raise InputError(
            str(ident),
            cause,
            text=text,
            error_code=ErrorCode.RELEASE_RUNNING,
            next=(
                f"stead pkg where {ident}; to delete it anyway: stead pkg delete {ident} --running"
            ),
        )


def find_usages(
    reader: SqliteReader, pattern_ident: Ident, origins: Collection[str], at_us: int
) -> list[ReleaseUsage]:
    """Return the running releases of these origins that match or depend on `pattern_ident`."""
    query = """
        SELECT r.ident, r.origin, r.ring, r.hosts, r.reported_us, p.tdeps
        FROM running_releases r LEFT JOIN packages p ON p.ident = r.ident
        WHERE r.reported_us >= ? AND r.hosts <> '{}' ORDER BY r.ident, r.ring, r.member
    """
    usages: dict[tuple[str, str, str], ReleaseUsage] = {}
    for row in reader.fetch_all(query, at_us - REPORT_LIFETIME_US):
        if row["origin"] not in origins:
            continue
        dependencies = json.loads(row["tdeps"] or "[]")
        matches = find_matching_idents(pattern_ident, row["ident"], dependencies)
        # The dictionary key merges the duplicate rows of a release built for several targets.
        if matches:
            usages[row["ident"], row["ring"], row["hosts"]] = ReleaseUsage(
                package=row["ident"],
                needs=matches,
                ring=row["ring"],
                hosts=json.loads(row["hosts"]),
                reported_at=routes.timestamp(row["reported_us"]),
            )
    return list(usages.values())


def find_matching_idents(pattern_ident: Ident, release: str, tdeps: Iterable[str]) -> list[str]:
    """Return the idents among a release and its dependencies that satisfy `pattern_ident`."""
    prefix = f"{pattern_ident.family}/"
    return [
        candidate
        for candidate in (release, *tdeps)
        if candidate.startswith(prefix) and Ident.parse(candidate).satisfies(pattern_ident)
    ]


# HTTP handlers.


async def submit_report(context: RequestContext) -> web.Response:
    """Report the releases running in a ring, replacing the ring's previous report."""
    token = await context.authorize(Scope(Verb.READ))
    async with context.read_large_body(REPORT_MAX_BYTES) as data:
        try:
            report = parse(context.path_parameter("member"), json.loads(data))
        except ValueError, RecursionError:
            raise UsageError("this report", "is not JSON") from None
    ignored = await context.write(
        partial(store_report, report=report, account_id=token.account_id), token
    )
    return json_response(UsageReceipt(ignored=ignored), headers={"Cache-Control": routes.NO_CACHE})


async def show_usage(context: RequestContext) -> web.Response:
    """List the hosts that run a package, either directly or as a runtime dependency.

    Only running releases from the account's own origins are considered.
    """
    token = await context.authorize(Scope(Verb.READ))
    try:
        ident = Ident.parse(context.request.query.get("ident", ""))
    except FormatError as error:
        raise UsageError(
            "query parameter `ident`",
            f"is not a valid package identifier: {error.cause}",
            next="ORIGIN/NAME[/VERSION[/RELEASE]]",
        ) from None
    at_us = now_us()

    def read_usages(reader: SqliteReader) -> tuple[list[str], list[ReleaseUsage], bool]:
        origins = sorted(get_account_origins(reader, token.account_id))
        return (
            origins,
            find_usages(reader, ident, origins, at_us),
            any(find_recently_running(reader, origin, at_us) for origin in origins),
        )

    origins, rows, has_reports = await context.depot.store.read(read_usages)
    if not origins:
        cause = (
            f"account {token.account} is not a member of any origin, and only members can see "
            "where releases are running"
        )
        raise DeniedError(
            "access denied",
            cause,
            status=403,
            next=f"ask an administrator to run: stead origin invite ORIGIN {token.account}",
        )
    return json_response(
        UsageList(origins=origins, reported=has_reports, releases=rows),
        headers={"Cache-Control": routes.NO_CACHE},
    )
