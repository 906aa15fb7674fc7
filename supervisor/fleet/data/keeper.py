"""Look after the data of all services, and publish what this host knows about it.

The keeper follows every service of every owner's declaration, also those of other hosts, and those
whose data this host still has. In an Auto Scaling group, which replaces hosts unasked, it also
follows the services that no file declares. service_data.py handles each of them, and
undeclared_guard.py the remaining services.

The supervisor calls `admit` before each start, and the service waits while that returns an
*obstacle*. Each restore or move begins a new *generation* of the data. The latest one is `known`,
this host's is `held`, and a *holder* is a host on which the two agree. Each host publishes a
*report* for each service as a *fact*, its own record in the ring. A *retained* service has left the
file, but runs until the rollouts of that edit have succeeded.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

from steadlib.errors import InputError
from steadlib.listing import summarize_names
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.fleet.core import backup_copy_rules, backup_rules
from supervisor.fleet.core.data_reports import (
    FACT_PREFIX,
    DataReport,
    DataStatus,
    HeldCopy,
    Migration,
)
from supervisor.fleet.core.declaration import Declaration, DeclaredData
from supervisor.fleet.core.document import Document, pack, read_document
from supervisor.fleet.core.owner_lookup import choose_document, list_owners
from supervisor.fleet.data.records import DataRecords
from supervisor.fleet.data.restore_part import iter_restores
from supervisor.fleet.data.ring_view import RingView
from supervisor.fleet.data.service_data import ServiceData
from supervisor.fleet.data.undeclared_guard import UndeclaredData
from supervisor.fleet.data.written_stores import build_stores_facts, find_earlier_stores
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.service_replacements import undo_data_renames
from supervisor.model.disk_space import DiskSpace
from supervisor.model.spec.spec import Topology
from supervisor.model.template_rendering.release import PreparedRelease
from supervisor.service.data.guard import DataGuard, DataObstacle, DataSummary
from supervisor.service.error_isolation import LoopErrorBoundary
from supervisor.service.instance import Service


class DataKeeper(HostPart, DataGuard):
    name = "service data"

    def __init__(self, host: Host) -> None:
        self._host = host
        self._records = DataRecords(host)
        self._services: dict[str, ServiceData] = {}
        self.undeclared = UndeclaredData()
        self._documents: dict[str, Document] = {}  # The last readable one of each owner.
        self._earlier_stores = find_earlier_stores(host.root)
        self._facts = build_stores_facts(self._earlier_stores, self._records.local)
        self._error_boundary = LoopErrorBoundary(host, "keeping the services' data")
        for name in self._records.local:  # The first facts must not withdraw these reports.
            self._update_report(name, self.find(name).build_report(self.read_view(name)))

    def use_undeclared_guard(self, guard: UndeclaredData) -> None:
        self.undeclared = guard

    def facts(self) -> Mapping[str, bytes]:
        return self._facts

    def _read_documents(self) -> list[Document]:
        """Return the owners' documents. The converger reports an unreadable one."""
        for owner in {*list_owners(self._host.records), *self._documents}:
            with suppress(InputError):
                self._documents[owner] = read_document(self._host.records, owner)
        return [self._documents[owner] for owner in sorted(self._documents)]

    def _declare(self, document: Document) -> Declaration:
        return undo_data_renames(FleetView(self._host, document))

    def list_declarations(self) -> list[Declaration]:
        return list(map(self._declare, self._read_documents()))

    def read_declaration(self, name: str) -> Declaration:
        """Return the declaration of a service's owner."""
        return self._declare(choose_document(self._read_documents(), name))

    def read_view(self, name: str) -> RingView:
        document = choose_document(self._read_documents(), name)
        retained_specs = {
            name: service.spec
            for change in document.content.changes
            for name, service in change.retained_services.items()
        }
        return RingView(self._host, self._records, self._declare(document), retained_specs, name)

    def find(self, name: str) -> ServiceData:
        if name not in self._services:
            wake = self._host.sync.notify_services_soon
            self._services[name] = ServiceData(
                self._host, name, partial(self.read_view, name), wake
            )
        return self._services[name]

    def find_name(self, service: Service) -> str | None:
        """Return the name under which a service is followed, or None if it is not."""
        if service.name != service.spec.name or service.spec.run_once:
            return None  # An additional process stops and starts with its service.
        is_held = self._records.get(service.name).held is not None
        view = self.read_view(service.name)
        is_declared = view.declared is not None
        if (
            is_held
            or is_declared
            or self.is_shared(service.name)
            or service.name in view.retained_specs
        ):
            return service.name
        return str(service.spec.service_group) if self._host.settings.auto_scaling else None

    def admit(
        self, service: Service, prepared: PreparedRelease, config: Mapping[str, Any]
    ) -> DataObstacle | None:
        if (name := self.find_name(service)) is None:
            return self.undeclared.admit(service)
        return self.find(name).admit(prepared, config)

    def admit_to_share(self, service: Service, prepared: PreparedRelease) -> DataObstacle | None:
        name = self.find_name(service)
        return None if name is None else self.find(name).admit_to_share(prepared)

    def is_shared(self, name: str) -> bool:
        return self._records.get(name).has_joined

    def uses_share(self, group: str) -> bool:
        view = self.read_view(group.partition(".")[0])
        return view.group == group and bool(view.share.mount_point)

    def is_share_usable(self, name: str) -> bool:
        return name in self._services and self._services[name].shared.is_usable(
            self.read_view(name)
        )

    def list_share_spaces(self) -> dict[str, DiskSpace]:
        return {
            self.read_view(name).share.mount_point: data.shared.space
            for name, data in self._services.items()
            if data.shared.space is not None
        }

    def find_share_notice(self, name: str) -> DataObstacle | None:
        """Return why a service is not on its share as declared. It may be running meanwhile."""
        if name not in self._services:
            return None
        return self._services[name].shared.find_notice(self.read_view(name))

    def prepare_restart(self, service: Service, *, is_reboot: bool = False) -> str:
        if (name := self.find_name(service)) is None:
            return ""
        return self.find(name).planned_restart.prepare(service, is_reboot=is_reboot)

    def before_stop(self, service: Service) -> None:
        if (name := self.find_name(service)) is None:
            self.undeclared.before_stop(service)
        elif not self.is_shared(name):
            self.find(name).temporary_files.note_stop(service)

    def after_exit(self, service: Service) -> None:
        if (name := self.find_name(service)) is None:
            self.undeclared.after_exit(service)
        elif not self.is_shared(name) and self.find(name).temporary_files.has_cleaned_up(service):
            self._records.save(name, has_had_files=False)

    def find_obstacle(self, service: Service) -> DataObstacle | None:
        """Return why a service waits for its data. A job does so between its runs too."""
        name = self.find_name(service) if service.spec.is_job else None
        return (
            service.preparation.data_obstacle if name is None else self.find(name).find_obstacle()
        )

    def has_lost_data(self, name: str) -> bool:
        return name in self._services and self._services[name].has_lost_data()

    def summarize_data(self, name: str) -> DataSummary | None:
        view = self.read_view(name)
        if name not in self._services or not self._services[name].has_had_data(view):
            return None
        reports = view.read_all_reports(name)
        return DataSummary(
            holders=frozenset(view.list_switched_members()),
            is_transferring=any(
                report.is_transferring and view.is_reachable(key) for key, report in reports.items()
            ),
            has_backup_location=name in view.declaration.backups.services,
            saved=self.build_status(name).saved,
        )

    def describe_migration(self, name: str) -> str:
        """Return why replaced data lacks a service's migrations, or "" if it does not."""
        match self._records.own_reports.get(name, DataReport()).migration:
            case Migration.PENDING:
                return "its release hook has yet to run with the replaced data"
            case Migration.FAILED:
                return "its release hook fails with the replaced data"
            case _:
                return ""

    def fails_restore(self, name: str) -> bool:
        """Return whether a service's release hook fails the open change of a restore."""
        report = self._records.own_reports.get(name, DataReport())
        has_failed = report.migration is Migration.FAILED
        return has_failed and any(iter_restores(self.read_view(name)))

    def uses_replication_login(self, name: str) -> bool:
        declaration = self.read_declaration(name)
        declared = declaration.services.get(name)
        is_replicated = declared is not None and declared.parse().topology is Topology.LEADER
        return is_replicated or name in declaration.backups.services

    def must_stop_with_group(self, service: Service) -> bool:
        data = self.read_declaration(service.name).data.get(service.name, DeclaredData())
        return data.must_replace(service.release)

    def list_transfers(self) -> list[str]:
        """Return the services whose data this host is restoring or moving."""
        return sorted(
            name
            for name, data in self._services.items()
            if data.is_transferring
            or data.is_deciding_restore()
            or self._records.get(name).must_switch
        )

    async def run(self) -> None:
        host = self._host
        changes = ChangeWatch(host.sync.services_notified)
        while not host.shutdown_reason:
            changes.consume_if_due()
            await changes.wait_until_due(self.step())

    async def close(self) -> None:
        for data in self._services.values():
            data.close()

    def _list_names(self) -> set[str]:
        local = self._records.local
        names = {name for name, data in local.items() if data.held is not None or data.must_switch}
        names.update(filter(self.is_shared, local))
        names.update(filter(None, map(self.find_name, self._host.services.values())))
        for declaration in self.list_declarations():
            names.update(data.source for data in declaration.data.values() if data.source)
            names.update(declaration.services)
        return names

    def step(self) -> float:
        """Act once for each service, and return the monotonic time of the next step."""
        host, names, due_at = self._host, self._list_names(), inf
        facts = dict(self._facts)
        for name in self._services.keys() - names:
            self._services.pop(name).close()
            self._update_report(name, DataReport())
            # A service that has left its file may return anew.
            if any(declaration.services for declaration in self.list_declarations()):
                self._records.save(name, known=None, staged="", has_begun_move=False)
        for name in sorted(names):
            with self._error_boundary.guard(name):
                due_at = min(due_at, self.find(name).step(self.read_view(name)))
            self._update_report(name, self.find(name).build_report(self.read_view(name)))
        with self._error_boundary.guard("undeclared services"):
            for service in list(host.services.values()):
                if self.find_name(service) is None:
                    due_at = min(due_at, self.undeclared.step(service))
                else:
                    self.undeclared.forget(service)
        self._facts |= build_stores_facts(self._earlier_stores, self._records.local)
        if facts != self._facts:
            host.ring.publish()
            host.sync.notify_services_soon()  # After a rename, this host reads its own reports.
            host.changed.notify_all()
        return due_at

    def _update_report(self, name: str, report: DataReport) -> None:
        reports = self._records.own_reports
        if report == DataReport():
            reports.pop(name, None)
            self._facts.pop(FACT_PREFIX + name, None)
        elif report != reports.get(name):
            reports[name] = report
            self._facts[FACT_PREFIX + name] = pack(report)

    def list_statuses(self, owner: str) -> list[DataStatus]:
        """Describe an owner's services that have data or are backed up."""
        declarations = (item for item in self.list_declarations() if item.owner == owner)
        statuses = (
            self.build_status(name) for item in declarations for name in sorted(item.services)
        )
        return [status for status in statuses if status.has_data or status.place]

    def build_status(self, name: str) -> DataStatus:
        view = self.read_view(name)
        known = view.known
        reports = view.read_all_reports(name)
        states = {
            member_id: report.backup
            for member_id, report in reports.items()
            if report.backup is not None and report.backup.state.place == view.backup_place
        }
        saved_by = backup_rules.find_last_writer(states)
        present = {key: report for key, report in states.items() if not report.has_left}
        if not any(report.state.saved for report in present.values()):
            states = present  # Their first backup is pending.
        active = [key for key in states if states[key].is_writer and view.is_reachable(key)]
        separate_hosts = sorted(key for key in active if states[key].is_separate)
        schedule = backup_rules.choose_schedule(view.declaration, name)
        problems = {
            key: backup_rules.describe_problem(report, schedule, clock.wall())
            for key, report in states.items()
        }
        # Of several hosts with separate data, the one with the worst backups stands for all.
        worst_first = sorted(
            separate_hosts, key=lambda key: (not problems[key], states[key].state.saved)
        )
        backup_host = worst_first[0] if worst_first else min(active, default="")
        last_host = backup_host or max(states, key=lambda key: states[key].state.saved, default="")
        last = states.get(last_host)
        emptied = (
            key for key, item in reports.items() if item.is_emptied and view.is_reachable(key)
        )
        members = (self._host.ring.members.get(bytes.fromhex(key)) for key in emptied)
        emptied_on = sorted(member.announcement.name for member in members if member is not None)
        copies = view.read_copies()
        problem = problems.get(last_host, "")
        failing_hosts = [key for key in separate_hosts if problems[key]]
        if not problem and (copy_problems := self._describe_copy_problems(copies)):
            problem, failing_hosts = min(copy_problems.values()), sorted(copy_problems)
        if emptied_on:
            problem = (
                f"its files on {summarize_names(emptied_on)} are gone, so it will not start again "
                f"until you restore them, or run stead --on {emptied_on[0]} svc accept-data {name}"
            )
        has_data = known is not None or view.settings.is_on_lost_host
        return DataStatus(
            service=name,
            has_data=has_data and not view.settings.is_disposable,
            generation=known.number if known else 0,
            origin=known.origin if known else "",
            is_returned=known is not None and known.is_return,
            newer_generation=last.state.newer_generation if last else 0,
            holders=[key for key, item in reports.items() if known and item.has_data_of(known)],
            backup_host=backup_host,
            separate_hosts=separate_hosts,
            failing_hosts=failing_hosts,
            place=view.backup_place,
            saved=last.state.saved if last else 0.0,
            saved_by=saved_by,
            saved_generation=last.state.generation if last else 0,
            dumped=last.state.dumped if last else 0.0,
            is_log_current=bool(backup_host) and states[backup_host].is_log_current,
            tested=last.state.tested if last else 0.0,
            copies=copies,
            notes=list(last.state.notes) if last else [],
            emptied_on=emptied_on,
            problem=problem,
        )

    def _describe_copy_problems(self, copies: Mapping[str, HeldCopy]) -> dict[str, str]:
        problems = {}
        for member_id, copy in copies.items():
            if problem := backup_copy_rules.find_lasting_problem(copy, clock.wall()):
                name = self._host.leases.get_member_name(bytes.fromhex(member_id))
                problems[member_id] = f"the copy of its backups on {name} is behind: {problem}"
        return problems
