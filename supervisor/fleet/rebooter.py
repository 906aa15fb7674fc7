"""Reboot this host during the fleet's window if its system needs that, one host at a time.

The host announces each stage in a *fact*, its own record in the ring:

1. It is *due* if it needs a reboot, has not had one in this window, and no service would go down.
2. It *queues* until all other hosts are healthy and none is ahead (core/reboot_rules.py).
3. Its *departure* waits until each of its groups can spare it.
4. It stores the ID of its present boot as `rebooted_from`, and reboots. It clears that field once
its services are healthy again, and the other hosts *await* it until then.

A *symptom* reports a host that does not return, and becomes an incident.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final

from msgspec import Struct

from steadlib.errors import InputError, ServiceError, SteadError
from steadlib.limits import KIB
from steadlib.linux.reboots import READ_INHIBITORS, blocks_shutdown, is_reboot_due
from steadlib.listing import summarize_names
from supervisor.api.host import Host
from supervisor.api.symptom_source import SymptomSource
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch, sleep_until_tick
from supervisor.cluster.departure.driver import Departure
from supervisor.cluster.departure.rules import Absence
from supervisor.cluster.lease.core.lease import Electorate
from supervisor.cluster.rollout.freeze import describe_freeze
from supervisor.fleet.core import reboot_rules
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.document import pack, read_document, unpack
from supervisor.fleet.core.owner_lookup import iter_documents
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.reboot_rules import RebootReport, Surroundings
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.memory_file import MemoryFile
from supervisor.gossip.messages import MemberId
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.symptom import RING_GROUP, IncidentKind, Symptom
from supervisor.model.timeline.core.entry import EntryKind
from supervisor.service.instance import Service
from supervisor.service.jobs.running import find_client_job

CHECK_INTERVAL_S: Final = 10.0
COMMAND_TIMEOUT_S: Final = 60.0
LONG_JOB_S: Final = 60.0  # For a shorter job, the host keeps its place in the queue.
REBOOT_COMMAND: Final = "systemctl reboot"
BUNDLED_ORIGIN: Final = "stead"


class AwaitedHost(Struct, frozen=True):
    """Another host that has been rebooting since the Unix time `since`."""

    name: str
    since: float


class Rebooter(SymptomSource):
    name = "reboots"

    def __init__(self, host: Host, memory: MemoryFile) -> None:
        self._host, self._memory = host, memory
        self._queued: RebootReport | None = None
        self._queued_at = self._unhealthy_at = clock.now()
        self._departure: Departure | None = None
        self._awaited: dict[str, AwaitedHost] = {}  # The ring forgets a stopped host after an hour.
        self._wait_reason = self._problem = ""

    def facts(self) -> Mapping[str, bytes]:
        is_rebooting = bool(self._memory.current.rebooted_from)
        report = RebootReport(is_rebooting=True) if is_rebooting else self._queued
        return {} if report is None else {reboot_rules.FACT_NAME: pack(report)}

    async def run(self) -> None:
        host = self._host
        changes = ChangeWatch(host.sync.services_notified)
        while not host.shutdown_reason:
            changes.consume_if_due()
            if not self._has_work():
                await changes.wait_until_due()
                continue
            await sleep_until_tick(CHECK_INTERVAL_S)
            if host.sync.is_initial_sync_complete and not host.shutdown_reason:
                facts = self.facts()
                with suppress(InputError):  # The converger reports an unreadable declaration.
                    await self._step(FleetView(host, read_document(host.records, FLEET_FILE)))
                if facts != self.facts():
                    host.sync.publish()

    def _has_work(self) -> bool:
        with suppress(InputError):
            if read_document(self._host.records, FLEET_FILE).content.declaration.reboots.schedule:
                return True
        return bool(self.facts() or self._awaited)

    async def _step(self, view: FleetView) -> None:
        start = reboot_rules.find_window_start(view.declaration.reboots, clock.wall())
        self._watch_others(view.declaration, is_open=start is not None)
        if self._memory.current.rebooted_from:
            await self._watch_own_reboot()
        elif start is None or not await self._is_due(view.declaration, start):
            self._queued = None
            self._cancel_departure()
        elif reason := self._prepare_reboot(view):
            self._log(f"the host needs a reboot, and waits: {reason}")
        else:
            await self._reboot()

    async def _is_due(self, declaration: Declaration, window_start: float) -> bool:
        if self._memory.current.rebooted_at >= window_start:
            return False
        if not is_reboot_due():
            self._problem = ""
            return False
        # A host that waits for a reason of its own must not hold up the queue.
        reason = self._explain_exclusion(declaration) or self._describe_running_job(LONG_JOB_S)
        if not reason and blocks_shutdown(await run_command(READ_INHIBITORS)):
            reason = "a program blocks it, such as a package upgrade"
        if reason:
            self._log(f"the host needs a reboot, but is skipped: {reason}")
        return not reason

    def _explain_exclusion(self, declaration: Declaration) -> str:
        """Return why this host must not reboot unattended, or ""."""
        host, single = self._host, []
        for name, service in host.services.items():
            group = service.spec.service_group
            if freeze := describe_freeze(host.records, group, clock.wall()):
                return freeze
            if service.spec.should_run and not service.spec.is_job and self._is_only_copy(service):
                single.append(name)
        # A group also goes down if it cannot keep a leader without this host's vote. With a
        # tiebreaker, the last leader of two electors may continue alone.
        single += [
            group.service
            for group, elector in host.leases.local_electors.items()
            if is_vote_needed(elector.lease.electorate, host.leases.own_member_id)
            and host.leases.leader(group) is not None
            and host.leases.find_tiebreaker(group) is None
        ]
        if single and not declaration.reboots.includes_single_instances:
            advice = "run stead host reboot, or set reboot-single-instances"
            return f"{summarize_names(sorted(set(single)))} would be down; next: {advice}"
        return describe_freeze(host.records, None, clock.wall())

    def _is_only_copy(self, service: Service) -> bool:
        """Return whether no other host has a service. Stead's own, such as the depot, can wait."""
        if service.spec.ident.origin == BUNDLED_ORIGIN:
            return False
        for member in self._host.census.members(service.spec.service_group):
            is_other = member.sys.member_id != self._host.sys.member_id and not member.is_removed
            # A member whose host is away may only be rebooting, and is waited for instead.
            is_stopped = member.state == ServiceState.DOWN and member.is_reachable
            if is_other and not is_stopped:
                return False
        return True

    def _prepare_reboot(self, view: FleetView) -> str:
        """Queue up, and then hand over the leases. Return what the host still waits for."""
        host = self._host
        if self._queued is None:
            is_leader = any(service.handover.is_leader for service in host.services.values())
            self._queued, self._queued_at = RebootReport(is_leader=is_leader), clock.now()
        queued_s = clock.now() - self._queued_at
        reason = reboot_rules.explain_wait(
            host.sys.member_id, self._queued, queued_s, self._observe(view)
        )
        reason = reason or self._describe_running_job(0.0) or self._describe_client_job()
        reason = reason or self._describe_transfer()
        if reason:
            self._cancel_departure()
            return reason
        self._departure = self._departure or Departure(host.leases, Absence.REBOOT)
        return str(self._departure.advance() or "")

    def _cancel_departure(self) -> None:
        if self._departure is not None:
            self._departure.cancel()
            self._departure = None

    def _describe_running_job(self, longer_than_s: float) -> str:
        for service in self._host.services.values():
            for process in (service, *service.processes.values()):
                machine = process.machine
                is_running = process.job is not None and machine.state is not ServiceState.DOWN
                if is_running and clock.now() >= machine.state_since + longer_than_s:
                    return f"the job {process.name} is running"
        return ""

    def _describe_client_job(self) -> str:
        """Name a job that would lose its server, such as a database's primary, in the reboot."""
        for service in self._host.services.values():
            is_irreplaceable = service.handover.is_leader or self._is_only_copy(service)
            if is_irreplaceable and (client_job := find_client_job(service)):
                return f"the job {client_job[0]}, which uses {service.name}, is running"
        return ""

    def _describe_transfer(self) -> str:
        names = self._host.parts[DataKeeper].list_transfers()
        return f"the data of {summarize_names(names)} is being restored or moved" if names else ""

    def _observe(self, view: FleetView) -> Surroundings:
        host = self._host
        # A reboot also takes down the services of the projects on this host.
        documents = (item for item in iter_documents(host.records) if item.owner != FLEET_FILE)
        projects = (FleetView(host, document) for document in documents)
        views = [
            view,
            *(item for item in projects if item.declaration.list_roles(host.sys.member_id)),
        ]
        live = {member.hex() for member in host.ring.get_responsive_member_ids()}
        live.add(host.sys.member_id)
        expected = {
            item.member_id: name
            for other in views
            for name, item in other.declaration.hosts.items()
        }
        expected |= {item.member_id: item.name for item in view.hosts if item.roles}
        unhealthy = {
            member.sys.hostname
            for other in views
            for group in other.declared_groups
            for member in host.census.reachable_members(group)
            if member.sys.member_id != host.sys.member_id
            if not member.serving and member.state != ServiceState.DOWN
        }
        return Surroundings(
            queued={key: report for key, _, report in self._iter_reports() if key in live},
            awaited=[item.name for item in self._awaited.values()],
            unreachable=[name for key, name in expected.items() if key and key not in live],
            unhealthy=sorted(unhealthy),
            has_pending_change=any(
                not item.is_complete and not item.has_failed
                for other in views
                for item in other.changes
            ),
        )

    def _iter_reports(self) -> Iterator[tuple[str, str, RebootReport]]:
        """Yield the ID, the name and the report of each other host that has one."""
        host = self._host
        for member_id in host.records.find_members_with_fact(reboot_rules.FACT_NAME):
            member = host.ring.members.get(member_id)
            record = read_host_fact(host.records, member_id, reboot_rules.FACT_NAME)
            if member is None or member is host.ring.members.me or not (record and record.body):
                continue
            with suppress(InputError):
                report = unpack(record.body, RebootReport, KIB)
                yield member_id.hex(), member.announcement.name, report

    def _watch_others(self, declaration: Declaration, *, is_open: bool) -> None:
        """Track the rebooting hosts. An unlisted one is given up when the window closes."""
        rebooting = {key: name for key, name, item in self._iter_reports() if item.is_rebooting}
        for member_id, name in rebooting.items():
            self._awaited.setdefault(member_id, AwaitedHost(name, clock.wall()))
        listed = {item.member_id for item in declaration.hosts.values()}
        for member_id in list(self._awaited):
            is_live = bytes.fromhex(member_id) in self._host.ring.get_responsive_member_ids()
            is_expected = member_id in listed or (
                is_open and member_id not in declaration.former_hosts
            )
            is_about_to_reboot = is_live and member_id in rebooting
            is_on_its_way_back = not is_live and is_expected
            if not (is_about_to_reboot or is_on_its_way_back):
                del self._awaited[member_id]

    async def _reboot(self) -> None:
        host, text = self._host, "reboots, because its system needs that"
        boot_id = (await host.holder.hello()).boot_id
        self._memory.save(rebooted_at=clock.wall(), rebooted_from=boot_id)
        self._queued, self._problem = None, ""
        self._log(f"the host {text}")
        host.local_timeline.record(clock.wall(), EntryKind.MEMBERSHIP, text)
        host.sync.publish()
        await asyncio.sleep(host.ring.propagation_s)
        try:
            await run_command(REBOOT_COMMAND)
        except SteadError as error:
            if not host.shutdown_reason:  # The shutdown may have killed the command.
                self._abandon_reboot(error.cause)

    def _abandon_reboot(self, cause: str) -> None:
        self._problem = f"the host needs a reboot, but {REBOOT_COMMAND} {cause}"
        self._log(self._problem)
        self._memory.save(rebooted_from="")
        self._cancel_departure()

    async def _watch_own_reboot(self) -> None:
        memory, host = self._memory.current, self._host
        if (await host.holder.hello()).boot_id == memory.rebooted_from:
            if clock.wall() >= memory.rebooted_at + reboot_rules.RETURN_S:
                self._abandon_reboot("has had no effect")
            return
        is_healthy = all(
            service.serving and service.are_all_processes_working
            for service in host.services.values()
            if service.spec.should_run and not service.spec.is_job
        )
        if not is_healthy or host.spec_errors:
            self._unhealthy_at = clock.now()
        elif clock.now() >= self._unhealthy_at + reboot_rules.HEALTHY_S:
            self._memory.save(rebooted_from="")
            self._log("the host is healthy after its reboot")

    def _log(self, text: str) -> None:
        if text != self._wait_reason:
            self._wait_reason = text
            self._host.journal.write("supervisor", "fleet", text)

    async def list_symptoms(self) -> list[Symptom]:
        symptoms = [
            build_symptom(
                item.name,
                "the host has not recovered from its reboot, so no further host reboots",
                "check its console and stead status, or replace it in the fleet file",
                item.since,
            )
            for item in self._awaited.values()
            if clock.wall() >= item.since + reboot_rules.RETURN_S
        ]
        if self._problem:
            name, since = self._host.sys.hostname, self._memory.current.rebooted_at
            symptoms.append(build_symptom(name, self._problem, f"reboot {name} by hand", since))
        return symptoms


def is_vote_needed(electorate: Electorate, member: MemberId) -> bool:
    return member in electorate.members and len(electorate.members) == electorate.majority


def build_symptom(host_name: str, reason: str, next_step: str, since: float) -> Symptom:
    return Symptom(
        kind=IncidentKind.DEGRADED,
        group=RING_GROUP,
        topic=f"reboot of {host_name}",
        failure=ServiceFailure(reason=f"{host_name}: {reason}", since=round(since)),
        next_step=next_step,
    )


async def run_command(script: str) -> str:
    """Return the output of a shell command, or raise ServiceError."""
    process = await asyncio.create_subprocess_shell(
        f"timeout {COMMAND_TIMEOUT_S:g} {script}",
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    output = (await process.communicate())[0].decode(errors="replace").strip()
    if process.returncode:
        raise ServiceError(script, f"has failed with code {process.returncode}: {output[-200:]}")
    return output
