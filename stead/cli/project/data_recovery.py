"""Prepare a restore of a project onto hosts that have never had its data.

A service that has backups restores the newest one by itself before its first start, so this only
makes sure that its host can read them. A local copy becomes that host's own repository.

A service is *lost* if the ring does not know the project, or if the file no longer lists the hosts
of its data.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from stead.apply.backup_preparation import BackupPreparation, name_key_secret
from stead.apply.options import ApplyOptions
from stead.apply.target import Target
from stead.cli.fleet.backup_copies import find_copies, require_origin
from stead.cli.fleet.backup_stores import read_source
from stead.cli.fleet.restore_sources import Wish, choose_copy
from stead.cli.fleet.restoring_host import RestoringHost
from stead.cli.project.restore_wish import PreparedRestore, RestoreWish, name_kind
from stead.cli.project.saved_variables import read_saved_variables
from stead.cli.project.variable_store import VariableStore
from stead.files.backup_and_data_settings import ACCESS_SECRET, format_location
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import FleetFile
from stead.files.project_directory import ProjectDirectory
from stead.plan import placement
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError, NotFoundError, UnavailableError, UsageError
from steadlib.files import translate_os_errors
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import FormerName
from supervisor.fleet.data.source_messages import AdoptTransfer
from supervisor.model.backups.moments import LATEST
from supervisor.model.backups.source_paths import is_on_hosts
from supervisor.model.backups.tasks import BackupSource


def _place_services(target: Target, fleet: FleetFile, state: RingState) -> dict[str, set[str]]:
    return placement.place_services(placement.build_layout(fleet, state, target.setup), state)


def list_lost_services(target: Target, fleet: FleetFile, state: RingState) -> list[str]:
    """Return the lost services, or raise ConflictError if the file only moves live data."""
    if not state.fleet.declaration.services:
        return sorted(fleet.services)
    before = placement.place_services(state.fleet.declaration, state)
    after, lost = _place_services(target, fleet, state), []
    for status in state.fleet.data:
        name = status.service
        if not status.has_data or name not in after or after[name] & before.get(name, set()):
            continue
        if holders := state.name_members(filter(state.is_reachable, status.holders)):
            raise ConflictError(
                name,
                f"has its current data on {summarize_names(holders)}, which needs no restore",
                next="to move that data, run stead up with these hosts",
            )
        lost.append(name)
    return lost


class DataRecovery:
    """One restore. `cleanup` deletes what is sent to the hosts for it, unless they adopt it."""

    def __init__(
        self,
        checkout: ProjectDirectory,
        wish: RestoreWish,
        target: Target,
        state: RingState,
        cleanup: ExitStack,
    ) -> None:
        self._checkout, self._project, self._wish = checkout, checkout.project, wish
        self._target, self._ring, self._state, self._cleanup = target, target.ring, state, cleanup

    def prepare(
        self, written: FleetFile, options: ApplyOptions, lost: Sequence[str]
    ) -> PreparedRestore:
        self._require_newest()
        hosts = {name: self._choose_host(written, name) for name in lost}
        copied_at = {}
        if (directory := self._wish.directory) is not None:
            copied_at = self._upload_copies(written, directory, hosts)
        fleet = BackupPreparation(
            self._ring,
            FleetWithBackups.start_from(written),
            self._state,
            self._target.setup,
            rotated_secrets=(),
            is_dry_run=False,
        ).run()
        self._require_backups(fleet, lost)
        if outdated := [name for name, at in copied_at.items() if fleet.saved[name].at < at - 1]:
            cause = f"has older backups of {summarize_names(outdated)} than the copy"
            raise ConflictError(fleet.backups.place, cause, next="move that directory away")
        if not self._state.fleet.declaration.services:
            self._store_variables(fleet)
        restored = [name for name in lost if name in fleet.saved]
        return PreparedRestore(
            fleet=fleet,
            options=options,
            backup_id=fleet.saved[min(restored)].id,
            moments={name: self._find_moment(fleet, name, hosts[name]) for name in restored},
        )

    def _require_newest(self) -> None:
        wish = self._wish
        if wish.origin is not None:
            cause = "must be deployed on these hosts first, because --from-env restores no settings"
            raise ConflictError(self._project.service, cause, next="stead up")
        if wish.backup_id or wish.before_release or wish.at not in (None, LATEST):
            raise UsageError(
                "a restore onto new hosts",
                "can only take the newest data",
                next="run it without an ID, --at and --before-release, and then restore again",
            )

    def _choose_host(self, fleet: FleetFile, service: str) -> str:
        hosts = _place_services(self._target, fleet, self._state)[service]
        if not (reachable := sorted(filter(self._state.is_reachable, hosts))):
            raise UnavailableError(service, "has no reachable host", next="start its new host")
        return reachable[0]

    def _upload_copies(
        self, fleet: FleetFile, directory: Path, hosts: dict[str, str]
    ) -> dict[str, float]:
        """Give each host its service's backups, and return the time of the newest of each."""
        place, times = fleet.backups.place, {}
        if not is_on_hosts(place):
            cause = "requires a backup-to that is a directory, if the hosts are new"
            raise UsageError("--from", cause, next="remove backup-to until the restore is done")
        for name, member_id in hosts.items():
            with translate_os_errors(directory):
                copies = find_copies(directory, fleet.backup_name, [FormerName(name)])
                if not copies and name != self._project.service:
                    continue  # The application's backup tells whether the server has existed.
                copy = choose_copy(copies, Wish(service=name, host=member_id), directory)
                require_origin(copy, fleet.backup_name, [FormerName(name)])
                repository_id = hashlib.sha256((copy.path / "config").read_bytes()).hexdigest()
                times[name] = max((row.at for row in copy.read_catalog().backups), default=0.0)
            copy.list_keys()  # This fails before an upload that could not be read.
            host = RestoringHost(self._ring, member_id, self._cleanup)
            if host.identify(BackupSource(service=name, place=place)) != repository_id:
                transfer = host.receive_repository(copy.path)
                request = AdoptTransfer(transfer=transfer, service=name, place=place)
                self._ring.send_to(member_id, request)
        return times

    def _require_backups(self, fleet: FleetWithBackups, lost: Sequence[str]) -> None:
        """Raise an error unless all data of the project is going to be restored."""
        application, needed = self._project.service, set(lost)
        if not self._state.fleet.declaration.services and application in fleet.saved:
            needed = set(fleet.read_saved_record(application).fleet_services)
            unbound = sorted(needed - fleet.services.keys())
            if unbound and not self._wish.allows_differences:
                cause = (
                    f"has the data of {summarize_names(unbound)}, which this commit does not use"
                )
                advice = "check out the deployed commit; or add --partial to leave that data out"
                raise ConflictError("the backup", cause, next=advice)
            needed &= fleet.services.keys()
        if missing := sorted(needed - fleet.saved.keys()):
            raise NotFoundError(
                format_location(fleet.backups.place),
                f"has no backups of {summarize_names(missing)} that these hosts can read",
                next="check backup-to; or add --from DIR, for a copy by stead backup --copy-to DIR",
            )

    def _store_variables(self, fleet: FleetWithBackups) -> None:
        readers = _place_services(self._target, fleet, self._state)[self._project.service]
        store = VariableStore(self._checkout, self._ring, self._state, readers)
        saved = fleet.saved[self._project.service].group
        if table := store.stage(*read_saved_variables(saved, str(self._project.group), {})):
            store.store_first(table)

    def _find_moment(self, fleet: FleetWithBackups, service: str, host: str) -> float:
        """Return the time of a service's newest data, which may be at the end of its log."""
        saved_at, values = fleet.saved[service].at, fleet.provided_values
        if name_kind(self._project, service) != "postgresql":
            return saved_at
        source = BackupSource(
            service=service,
            place=fleet.backups.place,
            key=values[name_key_secret(service)],
            access=values.get(ACCESS_SECRET, ""),
        )
        ranges = read_source(self._ring, host, source).catalog.log_ranges
        return max([saved_at, *(until for _, until in ranges)])
