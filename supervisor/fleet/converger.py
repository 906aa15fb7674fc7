"""Follow one owner's declaration on this host, and report the result to the ring.

An *owner* is the fleet file, or a project's environment, and each has its own converger.

The converger gives the host its origin keys, users and depot. It then lets a driver act once for
each service, which loads, adopts, watches or unloads it. It repeats this *pass* when the
declaration, a rollout or a spec changes, and polls while a service is pending.

- The host runs the services of the roles that the file gives it, and of those that it *claims* with
  `--role` or an EC2 tag. Only the roles of the fleet file can be claimed.
- A *change* is the set of rollouts for one edit of the file. It *retains* the removed services
  until all of them have succeeded.
- The host's *memory* on disk has the *ancestry* of the last revision that it has followed: the IDs
  of that revision and of those that it builds on. If the declaration is one of the older ones, or
  is unreadable, the converger changes nothing and reports the problem.
- A *rejection* is a host's report that a new spec has failed. Only a declaration that Stead 0.4.0
  has written, in format 1, has them.

A *fact* is a record that a host publishes about itself in the ring. This host's report is one.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from math import inf
from typing import Final

from msgspec.structs import replace

from hart.installed.c_library import get_host_glibc
from hart.target import host_target
from steadlib import about
from steadlib.errors import ConflictError, InputError, SteadError, with_next
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.base.text import shorten_line
from supervisor.fleet import permits
from supervisor.fleet.core import host_reports
from supervisor.fleet.core.declaration_validation import SUBJECT
from supervisor.fleet.core.document import FORMAT, Document, is_taken_over, pack, read_document
from supervisor.fleet.core.document_format_1 import REJECTIONS_FACT, REJECTIONS_KEY
from supervisor.fleet.core.host_reports import Report
from supervisor.fleet.core.owner_lookup import iter_documents, list_owners
from supervisor.fleet.core.owners import FLEET_FILE, describe_owner, name_fact
from supervisor.fleet.core.service_statuses import REASON_MAX, build_pending
from supervisor.fleet.core.status_types import HostSystem
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.host_setup import HostSetup
from supervisor.fleet.memory_file import Memories
from supervisor.fleet.messages import Convergence, FleetService
from supervisor.fleet.package_installation import RETRY_S
from supervisor.fleet.project_proxy import ProjectProxy, pass_proxy_on
from supervisor.fleet.service_driver import ServiceDriver
from supervisor.fleet.spec_switching import DeclaredServices
from supervisor.gossip.change_log import ChangeReader
from supervisor.model.lock.scopes import get_declaration_key
from supervisor.model.reverse_proxy import WEB_SERVER

POLL_S: Final = 0.5  # The interval between passes while a service is converging.
# The records that can change the state of a service: rollouts, configurations and rejections.
WATCHED_KEYS: Final = ("/change", "/config", REJECTIONS_FACT, REJECTIONS_KEY)
REWORD_S: Final = 5.0  # The minimum interval between reports that differ only in their reasons.
REWORD_PER_HOST_S: Final = 0.1  # This limits a large ring to ten such reports per second.
NFT_PATH: Final = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"


class Converger(HostPart):
    """The component that loads, changes and unloads the services of this host's roles."""

    def __init__(
        self, host: Host, owner: str, memories: Memories, declared: DeclaredServices
    ) -> None:
        self._host, self._memories, self._declared = host, memories, declared
        self.owner, self.memory = owner, memories.get(owner)
        # A forgotten option or an unreadable tag must not unload anything.
        claimed_roles = host.settings.roles or self.memory.current.claimed_roles
        self.claimed_roles = claimed_roles if owner == FLEET_FILE else ()
        self._system = HostSystem(
            build=about.build(),
            target=str(host_target()),
            glibc=get_host_glibc() or "",
            uses_depot_token=True,
        )
        self.report = self._begin_report()
        self._facts = self._encode_facts()
        self._reported_at = -inf
        self._drivers: dict[str, ServiceDriver] = {}
        self._record_changes = ChangeReader[str]()
        self._inputs: object = None  # The inputs of the last pass.
        self._setup = HostSetup(host, self.memory, memories)
        self._proxy = ProjectProxy(memories)

    def facts(self) -> Mapping[str, bytes]:
        return self._facts

    def claim_roles(self, roles: tuple[str, ...]) -> None:
        self.claimed_roles = roles
        self._host.sync.notify_services_soon()

    async def run(self) -> None:
        host = self._host
        changes = ChangeWatch(host.sync.services_notified)
        retry_at = 0.0
        while not host.shutdown_reason:
            changes.consume_if_due()
            may_act = host.sync.is_initial_sync_complete and not host.sync.waiting_reason
            if may_act and (self._has_news() or clock.now() >= retry_at):
                report = await self._run_pass()
                self._publish(report)
                retry_at = clock.now() + self._choose_pause(report)
            await changes.wait_until_due(retry_at if may_act else None)

    async def check_setup(self) -> None:
        """Cause a pass if someone has deleted a key or a user that the declaration has added."""
        if await self._setup.notice_losses():
            self._inputs = None
            self._host.sync.notify_services_soon()

    def _has_news(self) -> bool:
        """Return whether anything that a pass depends on has changed since the last call."""
        host = self._host
        if host.records.get(get_declaration_key(self.owner)) is None and not self.report.revision:
            return self.claimed_roles != self.report.claimed_roles
        if self.owner != FLEET_FILE and not self._may_be_concerned():
            return bool(self.memory.current.revision) and is_taken_over(host.records, self.owner)
        specs = [
            (service.spec, service.is_unloading, service.records.current.pin, service.release)
            for service in host.services.values()
        ]
        keeper = host.parts[DataKeeper]
        data = [
            (
                service.preparation.data_obstacle,
                keeper.describe_migration(name),
                keeper.is_shared(name) and keeper.find_share_notice(name),
            )
            for name, service in host.services.items()
        ]
        awaiting = [name for name, service in host.services.items() if service.is_awaiting_way]
        inputs = (
            [host.records.get(get_declaration_key(name)) for name in list_owners(host.records)],
            specs,
            awaiting,
            data,
            host.spec_errors,
            host.ring.lock.trust,
            self.claimed_roles,
        )
        previous, self._inputs = self._inputs, inputs
        keys = self._record_changes.read_changed_keys(host.records.changes)
        if keys is None or inputs != previous:  # None means that any record may have changed.
            return True
        return any(key.endswith(WATCHED_KEYS) for key in keys)

    def _choose_pause(self, report: Report) -> float:
        """Return the seconds until the next pass, if no news comes first."""
        services = report.services.values()
        if any(service.state is Convergence.PENDING for service in services):
            return POLL_S
        is_failing = any(service.state is Convergence.FAILED for service in services)
        is_unpublished = report != self.report  # `_publish` has delayed it.
        return RETRY_S / 2 if is_failing or report.problem or is_unpublished else inf

    def _begin_report(self) -> Report:
        return Report(format=FORMAT, claimed_roles=self.claimed_roles, system=self._system)

    async def _run_pass(self) -> Report:
        """Follow the declaration once, and return the report. It has any error as its `problem`."""
        report = self._begin_report()
        try:
            if is_taken_over(self._host.records, self.owner):
                self.memory.clear()  # The fleet's converger then adopts the services.
            document = read_document(self._host.records, self.owner)
            if self.memory.current.is_ahead_of(document.content):
                cause = f"is older than revision {self.memory.current.revision} of this host"
                raise ConflictError(SUBJECT, cause, next="apply the fleet file again")
            if self.is_concerned(document):
                return await self._follow(document)
        except SteadError as error:
            problem = shorten_line(with_next(error), REASON_MAX)
            report = replace(report, revision=self.memory.current.revision, problem=problem)
        for driver in self._drivers.values():
            driver.end_tasks()
        self._proxy.end_tasks()
        return report

    def _may_be_concerned(self) -> bool:
        try:
            return self.is_concerned(read_document(self._host.records, self.owner))
        except InputError:
            return True  # A pass reports that.

    def is_concerned(self, document: Document) -> bool:
        """Return whether this host follows a declaration. A project costs other hosts nothing."""
        if not document.content.id:
            return False
        is_listed = self._host.sys.member_id in document.content.declaration.list_member_ids()
        return self.owner == FLEET_FILE or is_listed or bool(self.memory.current.revision)

    async def _follow(self, document: Document) -> Report:
        host, content, claimed_roles = self._host, document.content, self.claimed_roles
        roles = content.declaration.list_roles(host.sys.member_id, claimed_roles)
        self._retire_hosts(FleetView(host, document))
        await self._setup.update(FleetView(host, document), has_role=bool(roles))
        permits.collect(host)
        view = FleetView(host, document)
        assigned = view.list_own_services(replace(self.memory.current, claimed_roles=claimed_roles))
        if content.ancestry != self.memory.current.ancestry:
            host.sync.notify_services_soon()  # The revision's changes may begin now.
        self.memory.save(
            revision=document.revision,
            ancestry=content.ancestry,
            claimed_roles=claimed_roles,
            rejections=self._list_rejections(view, assigned),
        )
        if self.owner == FLEET_FILE:
            pass_proxy_on(view, self._memories, is_assigned=WEB_SERVER in assigned)
        statuses = self._drive_services(view, assigned)
        if self.owner != FLEET_FILE and (proxy_status := self._proxy.step(view)) is not None:
            statuses[WEB_SERVER] = proxy_status
        return Report(
            format=FORMAT,
            system=self._system,
            has_nft=shutil.which("nft", path=NFT_PATH) is not None,
            revision=document.revision,
            revision_id=content.id,
            claimed_roles=claimed_roles,
            services=statuses,
        )

    def _list_rejections(self, view: FleetView, assigned: set[str]) -> dict[str, str]:
        """Repeat the rejections of format 1, so that they outlive the host that has failed."""
        changes = view.document.spec_changes or {}
        known = self.memory.current.rejections | {
            changes[name].id: reason for name, reason in view.states.rejections.items()
        }
        change_ids = (change.id for name, change in changes.items() if name in assigned)
        return {change_id: known[change_id] for change_id in change_ids if change_id in known}

    def _retire_hosts(self, view: FleetView) -> None:
        """Drop the lost hosts that have left the file from the groups, unless they claim a role."""
        host = self._host

        def claims_role(member: bytes) -> bool:
            report = host_reports.read_report(host.records, member, self.owner)
            return report is not None and bool(report.claimed_roles)

        former = map(bytes.fromhex, view.declaration.former_hosts)
        retired = tuple(member for member in former if not claims_role(member))
        is_new = retired != self.memory.current.retired_hosts
        self.memory.save(retired_hosts=retired)
        if drop_retired_hosts(host, self._memories) or is_new:
            host.sync.notify_services_soon()

    def _drive_services(self, view: FleetView, assigned: set[str]) -> dict[str, FleetService]:
        """Let each service's driver act once. A driver without a status is no longer needed."""
        statuses = {}
        for name in sorted({*assigned, *self.memory.current.services, *self._drivers}):
            if (rival := self._find_rival(view, name)) is not None:
                statuses[name] = build_pending(f"is still in use by {describe_owner(rival)}")
                continue
            if name not in self._drivers:
                self._drivers[name] = ServiceDriver(self._host, name, self.memory)
            if (service := self._host.services.get(name)) is not None:
                self._declared.complete_switch(service, "completing an interrupted update")
            if (status := self._drivers[name].step(view, assigned)) is None:
                del self._drivers[name]
            else:
                statuses[name] = status
        return statuses

    def _find_rival(self, view: FleetView, name: str) -> str | None:
        """Return another owner that declares a service too, or has yet to unload it here."""
        manager = self._memories.find_manager(name)
        if manager is not None and name not in self.memory.current.services:
            return manager.owner
        return view.find_rival(name)

    def _publish(self, report: Report) -> None:
        """Publish the report: at once if a state has changed, and less often if only a text has."""
        host = self._host
        interval_s = max(REWORD_S, REWORD_PER_HOST_S * host.ring.members.live_count)
        is_due = clock.now() >= self._reported_at + interval_s
        if is_due or _strip_reasons(report) != _strip_reasons(self.report):
            self._log_problems(report)
            self.report = report
        if (facts := self._encode_facts()) != self._facts:
            self._facts, self._reported_at = facts, clock.now()
            host.ring.publish()
            host.changed.notify_all()

    def _log_problems(self, report: Report) -> None:
        journal = self._host.journal
        if report.problem and report.problem != self.report.problem:
            journal.write("spec", "fleet", report.problem, level="warning")
        before = _strip_reasons(self.report).services
        for name, status in _strip_reasons(report).services.items():
            is_problem = status.is_blocked or status.state in (
                Convergence.FAILED,
                Convergence.MANUAL,
            )
            if is_problem and status != before.get(name):
                journal.write("spec", name, report.services[name].reason, level="warning")

    def _encode_facts(self) -> dict[str, bytes]:
        if self.owner != FLEET_FILE and not (self.report.revision or self.report.problem):
            return {}
        facts = {name_fact(host_reports.REPORT_FACT, self.owner): pack(self.report)}
        if rejections := self.memory.current.rejections:
            facts[REJECTIONS_FACT] = pack(rejections)
        return facts


def drop_retired_hosts(host: Host, memories: Memories) -> bool:
    """Take the retired hosts out of all groups, unless another owner lists them. Return if new."""
    retired = {member for memory in memories for member in memory.current.retired_hosts}
    for document in iter_documents(host.records) if retired else ():
        retired -= set(map(bytes.fromhex, document.content.declaration.list_member_ids()))
    return host.sync.set_retired(frozenset(retired))


def _strip_reasons(report: Report) -> Report:
    services = {name: replace(status, reason="") for name, status in report.services.items()}
    return replace(report, services=services)
