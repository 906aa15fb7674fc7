"""Read the reports that the hosts publish about a service's data."""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from typing import Final

from steadlib.errors import InputError
from steadlib.limits import KIB
from supervisor.api.host import Host
from supervisor.fleet.core.data_reports import FACT_PREFIX, DataReport
from supervisor.fleet.core.document import unpack
from supervisor.gossip.record_types import fact_prefix

UNPACKED_MAX: Final = 32 * KIB


def read_published_reports(host: Host, name: str) -> dict[str, DataReport]:
    """Return all reports about a service that the ring has, by member ID."""
    reports = {}
    for member in host.records.find_members_with_fact(FACT_PREFIX + name):
        fact = host.records.get(fact_prefix(member) + FACT_PREFIX + name)
        if fact is not None and fact.body is not None:
            reports[member.hex()] = _parse_report(fact.body)
    return reports


@lru_cache(maxsize=256)  # The hosts that only know of a service publish the same bytes.
def _parse_report(body: bytes) -> DataReport:
    with suppress(InputError):
        return unpack(body, DataReport, UNPACKED_MAX)
    return DataReport()
