"""Encode and read the fact in which a host publishes the results of its checks.

A *fact* is a ring record of limited size that a host writes about itself. The report has the
*findings* of the checks that have failed, and the requirements that have `passed`.
"""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from typing import Final

from msgspec.structs import replace

from steadlib.errors import InputError
from steadlib.limits import RING_FACT_MAX
from supervisor.api.host import Host
from supervisor.fleet.core.document import pack, unpack
from supervisor.fleet.core.host_reports import UNPACKED_MAX
from supervisor.fleet.core.owner_lookup import find_document
from supervisor.fleet.core.owners import name_fact
from supervisor.health.core.evidence import CheckReport
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.fact_view import read_host_fact

REPORT_FACT: Final = "fleet-findings"
REPORTS_CACHED: Final = 4096


@lru_cache(maxsize=1)
def encode_report(report: CheckReport) -> bytes:
    """Encode a report. The requirements of the findings that do not fit remain unknown."""
    while len(body := pack(report)) > RING_FACT_MAX:
        if report.findings:
            report = replace(report, findings=report.findings[:-1])
        else:
            report = replace(report, passed=(report.passed or ())[:-1])
    return body


def read_member_report(host: Host, member: GroupMember) -> CheckReport:
    """Return the report that covers a service on one host."""
    owner = find_document(host.records, member.group.service).owner
    return read_report(host, member.sys.member_id, owner)


def read_report(host: Host, member_id: str, owner: str) -> CheckReport:
    """Return a member's latest report on an owner's declaration, or an empty one."""
    fact = read_host_fact(host.records, bytes.fromhex(member_id), name_fact(REPORT_FACT, owner))
    return _decode_report(fact.body) if fact is not None and fact.body else CheckReport()


@lru_cache(maxsize=REPORTS_CACHED)
def _decode_report(body: bytes) -> CheckReport:
    with suppress(InputError):
        return unpack(body, CheckReport, UNPACKED_MAX)
    return CheckReport()
