"""Run this host's checks, publish their results, and collect those of the other hosts.

The results travel in *facts*, the records that each member publishes about itself, so a command
needs no login on every host. Each host repeats its checks in the background, and publishes
`fleet-findings` whenever the results change. A command asks for new results:

1. The asking host publishes a random *round* in its fact `fleet-check`.
2. Every host that sees a new round runs all of its checks at once.
3. It publishes the results, with the rounds that it had seen before it began.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from steadlib.errors import InputError
from steadlib.limits import HOST_WATCH_S
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.fleet.converger import Converger
from supervisor.fleet.convergers import Convergers
from supervisor.fleet.core.apply_outcome import Kind
from supervisor.fleet.core.document import read_document
from supervisor.fleet.core.owners import FLEET_FILE, name_fact
from supervisor.fleet.fleet_view import FleetView, read_view
from supervisor.fleet.owner_parts import OwnerParts
from supervisor.gossip.change_log import ChangeReader
from supervisor.gossip.messages import MemberHealth
from supervisor.gossip.record_types import fact_prefix
from supervisor.health.check_report_fact import REPORT_FACT, encode_report, read_report
from supervisor.health.core.evidence import CheckReport
from supervisor.health.database_checks import DatabaseChecks
from supervisor.health.requirement_checks import HostChecks
from supervisor.health.site_checks import PROBE_TIMEOUT_S
from supervisor.health.success_cache import Successes
from supervisor.health.symptoms.symptom_watch import SymptomWatch
from supervisor.model.lock.scopes import get_declaration_key

ROUND_FACT: Final = "fleet-check"
ROUND_BYTES: Final = 8
ROUNDS_MAX: Final = 32  # This many hosts can ask at the same time.
PAUSE_S: Final = 0.25  # A host that keeps asking causes at most four runs per second.
RECHECK_S: Final = 5.0  # The interval of the background checks while one of them fails.
REACHABLE: Final = (MemberHealth.ALIVE, MemberHealth.SUSPECT)
POLL_S: Final = 0.05
RESPONSE_TIMEOUT_S: Final = 4 * PROBE_TIMEOUT_S


class Checker(HostPart):
    """The checks for one owner, whose converger it gets."""

    def __init__(self, host: Host, converger: Converger) -> None:
        self._host, self._converger, self._owner = host, converger, converger.owner
        self._round_fact = name_fact(ROUND_FACT, self._owner)
        self._round = b""
        self._report = CheckReport()
        self._successes, self._has_fleet = Successes(), asyncio.Event()
        self._databases = DatabaseChecks(host, self._successes)
        self._asking, self._checking = asyncio.Lock(), asyncio.Lock()

    def facts(self) -> Mapping[str, bytes]:
        facts = {self._round_fact: self._round} if self._round else {}
        if self._report.rounds or self._report.revision_id:
            facts[name_fact(REPORT_FACT, self._owner)] = encode_report(self._report)
        return facts

    # --- Checking this host

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._respond_to_rounds())
            tasks.create_task(self._repeat_checks())

    async def _repeat_checks(self) -> None:
        await self._has_fleet.wait()  # Without a fleet, the host stays idle.
        while True:
            has_failure = any(item.kind is not Kind.NOTICE for item in self._report.findings)
            await asyncio.sleep(RECHECK_S if has_failure else HOST_WATCH_S)
            async with self._checking:
                await self._check(self._report.rounds)

    async def _respond_to_rounds(self) -> None:
        host = self._host
        notifications, changes = ChangeWatch(host.sync.services_notified), ChangeReader[str]()
        while True:
            if host.records.get(get_declaration_key(self._owner)) is not None:
                self._has_fleet.set()
            await notifications.wait_until_due()
            notifications.consume_if_due()
            keys = changes.read_changed_keys(host.records.changes)
            # None means that any record may have changed.
            if keys is not None and not any(key.endswith(self._round_fact) for key in keys):
                continue
            rounds = self._list_rounds() if self._is_asked() else ()
            if set(rounds).issubset(self._report.rounds):
                continue
            async with self._checking:
                self._successes.clear()
                await host.parts[SymptomWatch].check()  # An ended incident must not count.
                await self._check(rounds)
            await asyncio.sleep(PAUSE_S)

    def _is_asked(self) -> bool:
        """Return whether this host responds to rounds. That of a project is only for its hosts."""
        document = read_view(self._host, self._owner).document
        return self._owner == FLEET_FILE or self._converger.is_concerned(document)

    def _list_rounds(self) -> tuple[bytes, ...]:
        records = self._host.records
        members = [
            member
            for member in sorted(records.find_members_with_fact(self._round_fact))
            if self._host.ring.get_member_health(member) in REACHABLE
        ]
        facts = (records.get(fact_prefix(member) + self._round_fact) for member in members)
        return tuple(fact.body[:ROUND_BYTES] for fact in facts if fact and fact.body)[:ROUNDS_MAX]

    async def _check(self, rounds: tuple[bytes, ...]) -> None:
        """Run the checks, and publish their results if anything is new."""
        report = replace(await self._run_checks(), rounds=rounds, at=self._report.at)
        if report != self._report:
            self._report = replace(report, at=clock.wall())
            self._host.ring.publish()

    async def _run_checks(self) -> CheckReport:
        host = self._host
        try:
            document = read_document(host.records, self._owner)
        except InputError:
            return CheckReport(passed=())  # The host's report on the declaration says so.
        if not self._converger.is_concerned(document):
            return CheckReport()
        await self._converger.check_setup()
        declaration = document.content.declaration
        roles = declaration.list_roles(host.sys.member_id, self._converger.report.claimed_roles)
        return await HostChecks(host, document, roles, self._successes, self._databases).run()

    # --- Asking the other hosts

    async def collect(self, view: FleetView) -> dict[str, CheckReport]:
        """Have the hosts check now, and return the reports of those that respond, by member ID."""
        member_ids = {
            host.member_id
            for host in view.hosts
            if host.roles and host.is_reachable and host.is_supported
        }
        were_idle = {
            key: read_report(self._host, key, self._owner).idle_servers for key in member_ids
        }
        reports = await self._ask(member_ids)
        # The clients' hosts have judged by the servers' earlier reports.
        if any(report.idle_servers != were_idle[key] for key, report in reports.items()):
            reports = await self._ask(member_ids)
        return reports

    async def _ask(self, member_ids: set[str]) -> dict[str, CheckReport]:
        async with self._asking:
            self._round = self._host.random_source.randbytes(ROUND_BYTES)
            try:
                self._host.ring.publish()
                self._host.sync.notify_services_soon()
                return await self._await_reports(member_ids)
            finally:
                self._round = b""
                self._host.ring.publish()

    async def _await_reports(self, member_ids: set[str]) -> dict[str, CheckReport]:
        reports: dict[str, CheckReport] = {}
        deadline = clock.now() + RESPONSE_TIMEOUT_S
        while len(reports) < len(member_ids) and clock.now() < deadline:
            await asyncio.sleep(POLL_S)
            for member_id in sorted(member_ids - reports.keys()):
                report = read_report(self._host, member_id, self._owner)
                if self._round in report.rounds:
                    reports[member_id] = report
        return reports


class Checkers(OwnerParts[Checker]):
    name = "fleet checks"

    def __init__(self, host: Host, convergers: Convergers) -> None:
        super().__init__(host, lambda owner: Checker(host, convergers.get(owner)))
