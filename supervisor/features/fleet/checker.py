"""Have all hosts of a fleet run their checks at once, and collect the findings.

The checks request pages, so they run only when a command asks. They use *facts*, the records that
each member publishes about itself, and so need no login on every host:

1. The asking host publishes a random *round* in its fact `fleet-check`.
2. Every host that sees a new round runs host_checks.py once.
3. It publishes its findings in `fleet-findings`, with the rounds that it had seen before it began.

A host that does not respond is reported, because an unknown result must not count as a good one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.errors import InputError
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.base.text import shorten_line
from supervisor.features.fleet.core.document import pack, read_document, unpack
from supervisor.features.fleet.core.outcome import Finding, Kind
from supervisor.features.fleet.core.reports import UNPACKED_MAX
from supervisor.features.fleet.core.statuses import REASON_MAX
from supervisor.features.fleet.fleet_view import FleetView
from supervisor.features.fleet.host_checks import PROBE_TIMEOUT_S, HostChecks
from supervisor.gossip.change_log import ChangeReader
from supervisor.gossip.messages import MemberHealth
from supervisor.gossip.record_types import fact_prefix

ROUND_FACT: Final = "fleet-check"
FINDINGS_FACT: Final = "fleet-findings"
ROUND_BYTES: Final = 8
ROUNDS_MAX: Final = 32  # This many hosts can ask at the same time.
FINDINGS_MAX: Final = 12  # The most important ones must fit into one fact.
PAUSE_S: Final = 0.25  # A host that keeps asking causes at most four runs per second.
REACHABLE: Final = (MemberHealth.ALIVE, MemberHealth.SUSPECT)
POLL_S: Final = 0.05
RESPONSE_TIMEOUT_S: Final = 4 * PROBE_TIMEOUT_S


class CheckResult(Struct, frozen=True):
    rounds: tuple[bytes, ...] = ()
    findings: tuple[Finding, ...] = ()


class Checker(HostPart):
    name = "fleet checks"

    def __init__(self, host: Host) -> None:
        self._host = host
        self._round = b""
        self._result = CheckResult()
        self._lock = asyncio.Lock()

    def facts(self) -> Mapping[str, bytes]:
        facts = {ROUND_FACT: self._round} if self._round else {}
        if self._result.rounds:
            facts[FINDINGS_FACT] = pack(self._result)
        return facts

    # --- Responding

    async def run(self) -> None:
        host = self._host
        notifications, changes = ChangeWatch(host.sync.services_notified), ChangeReader[str]()
        while True:
            await notifications.wait_until_due()
            notifications.consume_if_due()
            keys = changes.read_changed_keys(host.records.changes)
            # None means that any record may have changed.
            if keys is not None and not any(key.endswith(ROUND_FACT) for key in keys):
                continue
            rounds = self._list_rounds()
            if set(rounds).issubset(self._result.rounds):
                continue
            self._result = CheckResult(rounds, await self._check_host())
            host.ring.publish()
            await asyncio.sleep(PAUSE_S)

    def _list_rounds(self) -> tuple[bytes, ...]:
        records = self._host.records
        members = [
            member
            for member in sorted(records.find_members_with_fact(ROUND_FACT))
            if self._host.ring.get_member_health(member) in REACHABLE
        ]
        facts = (records.get(fact_prefix(member) + ROUND_FACT) for member in members)
        return tuple(fact.body[:ROUND_BYTES] for fact in facts if fact and fact.body)[:ROUNDS_MAX]

    async def _check_host(self) -> tuple[Finding, ...]:
        host = self._host
        try:
            view = FleetView(host, read_document(host.records))
        except InputError:
            return ()  # The host's report says so.
        roles = next(
            (item.roles for item in view.hosts if item.member_id == host.sys.member_id), []
        )
        applied_at = max((revision.at for revision in view.document.history), default=0.0)
        assigned = view.declaration.list_services(roles)
        checks = HostChecks(host, view.declaration, assigned, applied_at)
        return tuple(
            replace(finding, text=shorten_line(finding.text, REASON_MAX))
            for finding in sorted(await checks.run())[:FINDINGS_MAX]
        )

    # --- Asking

    async def collect(self, view: FleetView) -> list[Finding]:
        """Return the findings of the reachable hosts that have roles, most important first."""
        names = {
            host.member_id: host.name
            for host in view.hosts
            if host.roles and host.is_reachable and host.system.build  # 0.4.0 reports no build.
        }
        async with self._lock:
            self._round = self._host.random_source.randbytes(ROUND_BYTES)
            try:
                self._host.ring.publish()
                self._host.sync.notify_services_soon()
                results = await self._await_results(list(names))
            finally:
                self._round = b""
                self._host.ring.publish()
        findings = []
        for member_id, name in names.items():
            if member_id in results:
                findings += [replace(finding, host=name) for finding in results[member_id].findings]
            else:
                text, advice = "has not responded to the checks", "stead ring members"
                findings.append(Finding(Kind.UNREACHABLE, text, name, advice))
        return sorted(findings)

    async def _await_results(self, member_ids: list[str]) -> dict[str, CheckResult]:
        results: dict[str, CheckResult] = {}
        deadline = clock.now() + RESPONSE_TIMEOUT_S
        while len(results) < len(member_ids) and clock.now() < deadline:
            await asyncio.sleep(POLL_S)
            for member_id in set(member_ids) - results.keys():
                if self._round in (result := self._read_result(member_id)).rounds:
                    results[member_id] = result
        return results

    def _read_result(self, member_id: str) -> CheckResult:
        fact = self._host.records.get(fact_prefix(bytes.fromhex(member_id)) + FINDINGS_FACT)
        with suppress(InputError):
            if fact is not None and fact.body is not None:
                return unpack(fact.body, CheckResult, UNPACKED_MAX)
        return CheckResult()
