"""Prepare a restore of a project onto hosts that have never had its data.

A service that has backups restores them by itself before its first start. This gives its host the
backups, and tells it which data to take. A local copy becomes a part of that host's repository.

A service is *lost* if the ring does not know the project, or if the file no longer lists the hosts
of its data.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path

from msgspec.structs import replace

from hart.runtime.postgresql_variant import POSTGRESQL
from stead.apply.backup_keys import list_available_keys
from stead.apply.backup_preparation import BackupPreparation, name_key_secret
from stead.apply.options import ApplyOptions
from stead.apply.project_backup_key import fetch_location, keep_key
from stead.apply.target import Target
from stead.cli.fleet.backup import merge_catalogs
from stead.cli.fleet.backup_copies import LocalCopy, find_copies, require_origin
from stead.cli.fleet.backup_stores import find_fleet_key, read_source
from stead.cli.fleet.restore_sources import Wish, choose_copy
from stead.cli.project import last_deployment
from stead.cli.project.backup_choice import Choice, choose_for_backup, find_backup
from stead.cli.project.backup_gathering import BackupGathering
from stead.cli.project.backup_sets import list_regular
from stead.cli.project.exposed_secrets import describe_exposure, renew_copied_password
from stead.cli.project.restore_wish import PreparedRestore, RestoreWish, name_kind
from stead.cli.project.saved_isolation import keep_saved_isolation
from stead.cli.project.saved_variables import (
    read_generated_secrets,
    read_saved_variables,
    stage_saved_variables,
    stage_server_settings,
)
from stead.cli.project.variable_store import VariableStore
from stead.files.backup_and_data_settings import ACCESS_SECRET, format_location
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import FleetFile
from stead.files.project_directory import ProjectDirectory
from stead.plan import placement, restore_plan
from stead.plan.fleet_plan import FleetPlan
from stead.plan.implied.database_logins import name_login_secret
from stead.plan.ring_state import RingState
from steadlib.cli.console import say
from steadlib.errors import ConflictError, NotFoundError, UnavailableError, UsageError
from steadlib.files import translate_os_errors
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import FormerName
from supervisor.fleet.data.messages import ChooseRecovery, ReadBackupSettings
from supervisor.fleet.project_messages import GetProjectHistory
from supervisor.model.backups.data_loss import FILES
from supervisor.model.backups.moments import LATEST
from supervisor.model.backups.source_paths import is_on_hosts
from supervisor.model.backups.tasks import (
    BackupSource,
    Catalog,
    Location,
    RestorePoint,
    SavedGroup,
)


def place_services(target: Target, fleet: FleetFile, state: RingState) -> dict[str, set[str]]:
    return placement.place_services(placement.build_layout(fleet, state, target.setup), state)


def list_lost_services(target: Target, fleet: FleetFile, state: RingState) -> list[str]:
    """Return the lost services, or raise ConflictError if the file only moves live data."""
    if not state.fleet.declaration.services:
        return sorted(fleet.services)
    before = placement.place_services(state.fleet.declaration, state)
    after, lost = place_services(target, fleet, state), []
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


def _build_missing_error(fleet: FleetFile, services: Sequence[str]) -> NotFoundError:
    return NotFoundError(
        format_location(fleet.backups.place),
        f"has no backups of {summarize_names(services)} that these hosts can read",
        next="check backup-to; or add --from DIR, for a copy by stead backup --copy-to DIR",
    )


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
        self._is_declared = bool(state.fleet.declaration.services)
        self._hosts: dict[str, str] = {}  # The host that reads each service's backups.

    def prepare(
        self, written: FleetFile, options: ApplyOptions, lost: Sequence[str]
    ) -> PreparedRestore:
        application, moment = self._project.service, self._find_moment()
        keeps_variables = self._keeps_variables(moment)
        names = [*lost] if keeps_variables else sorted({*lost, application})
        self._hosts = {name: self._choose_host(written, name) for name in names}
        choices = self._gather(written, moment) if is_on_hosts(written.backups.place) else {}
        fleet = self._read_backups(written)
        if (unisolated := keep_saved_isolation(self._checkout, fleet, self._state)) is not None:
            fleet = self._read_backups(unisolated)
        self._require_backups(fleet, lost)
        names = [name for name in names if name in fleet.saved or name not in lost]
        if not choices:
            choices = self._choose(names, moment, self._read_catalogs(fleet, names))
        requests = {name: self._build_request(fleet, name, choices[name]) for name in names}
        if not is_on_hosts(fleet.backups.place):
            self._gather_copied_log(fleet, requests.values())
        points = {name: self._preview(request) for name, request in requests.items()}
        if not self._wish.is_specific:
            last_deployment.read(self._checkout).refuse_older_backups(points, self._state.fleet)
        saved = None
        if not keeps_variables:
            saved = self._read_settings(fleet, application, points[application].backup_id)
            fleet = self._restore_settings(fleet, saved)
        fleet = self._restore_server_settings(fleet, points)
        # An interrupted attempt may have stored another password than the variables now have.
        copied = tuple(fleet.provided_values.keys() & fleet.exposed_secrets)
        options = replace(options, rotated_secrets=(*options.rotated_secrets, *copied))

        def before_steps(plan: FleetPlan) -> None:
            options.before_steps(plan)
            for name in set(lost).intersection(requests):
                self._ring.send_to(self._hosts[name], requests[name])

        ids = [point.backup_id for _, point in sorted(points.items()) if point.backup_id]
        return PreparedRestore(
            fleet=fleet,
            options=replace(options, before_steps=before_steps),
            backup_id=next(
                (item for item in ids if item.startswith(self._wish.backup_id)),
                fleet.saved[min(fleet.saved.keys() & lost)].id,
            ),
            points=points,
            saved=saved,
            is_recovery=True,
        )

    def repeat_variables(self, written: FleetFile, backup_ids: Mapping[str, str]) -> FleetFile:
        """Restore the variables of an earlier attempt again, whose backups are by service."""
        application = self._project.service
        if self._keeps_variables(self._find_moment()):
            return written
        self._hosts = {application: self._choose_host(written, application)}
        fleet = self._read_backups(written)
        saved = self._read_settings(fleet, application, backup_ids[application])
        return self._restore_settings(fleet, saved)

    def _keeps_variables(self, moment: float | None) -> bool:
        """Return whether the newest variables are wanted, and a surviving ring still has them."""
        wants_newest = not self._wish.backup_id and moment in (None, LATEST)
        return self._is_declared and wants_newest and self._wish.directory is None

    def _find_moment(self) -> float | None:
        wish = self._wish
        if wish.origin is not None:
            cause = "must be deployed on these hosts first, because --from-env restores no settings"
            raise ConflictError(self._project.service, cause, next="stead up")
        if not wish.before_release:
            return wish.at
        if not (self._is_declared and wish.force):
            raise UsageError(
                "--before-release",
                "cannot return to a release while the data's host is lost",
                next="check out the commit of that time, and pass --at TIME and --force",
            )
        history = self._ring.send(GetProjectHistory()).entries[::-1]
        deployment, _ = restore_plan.find_project_deployment(history, wish.before_release)
        return deployment.at - restore_plan.BEFORE_REVISION_S

    def _choose_host(self, fleet: FleetFile, service: str) -> str:
        hosts = place_services(self._target, fleet, self._state)[service]
        if not (reachable := sorted(filter(self._state.is_reachable, hosts))):
            raise UnavailableError(service, "has no reachable host", next="start its new host")
        return reachable[0]

    # --- The backups

    def _gather(self, fleet: FleetFile, moment: float | None) -> dict[str, Choice]:
        """Give each host the backups that it needs from a directory, and return the choices."""
        ring, state, directory = self._ring, self._state, self._wish.directory
        if self._is_declared:
            keep_key(ring, state)
        new_hosts = set[str]().union(*place_services(self._target, fleet, state).values())
        gathering = BackupGathering(ring, state, fleet, sorted(new_hosts), self._cleanup)
        copies = self._find_copies(fleet, directory) if directory is not None else {}
        uses_only_copies = directory is not None and moment != LATEST
        if not uses_only_copies:
            gathering.bring_combined(self._hosts.values())
        catalogs = {}
        for name in self._hosts:
            copied = [copy.read_catalog() for copy in copies.get(name, ())]
            stored = [] if uses_only_copies else [gathering.read_catalog(name)]
            catalogs[name] = merge_catalogs([*copied, *stored])
        if directory is not None and not copies[self._project.service]:
            choose_copy([], Wish(service=self._project.service, host=""), directory)
        has_none = all(catalog == Catalog() for catalog in catalogs.values())
        if has_none and not self._is_declared and list_available_keys(fleet.backup_name):
            raise _build_missing_error(fleet, sorted(catalogs))  # Before a new key is generated.
        choices = self._choose(list(self._hosts), moment, catalogs)
        for name, host in self._hosts.items():
            choice = choices[name]
            if directory is not None and copies[name]:
                wish = Wish(service=name, host=host, backup_id=choice.backup_id, at=choice.at)
                gathering.upload(choose_copy(copies[name], wish, directory), host)
            if not uses_only_copies:
                gathering.bring(name, host, choice)
        return choices

    def _gather_copied_log(self, fleet: FleetFile, requests: Iterable[ChooseRecovery]) -> None:
        gathering = BackupGathering(self._ring, self._state, fleet, (), self._cleanup)
        for request in requests:
            if request.kind == POSTGRESQL and not request.backup_id and request.at is None:
                name = request.service
                gathering.bring_copied_log(name, self._hosts[name], request.location.key)

    def _find_copies(self, fleet: FleetFile, directory: Path) -> dict[str, list[LocalCopy]]:
        copies = {}
        with translate_os_errors(directory):
            for name in self._hosts:
                copies[name] = find_copies(directory, fleet.backup_name, [FormerName(name)])
                for copy in copies[name]:
                    require_origin(copy, fleet.backup_name, [FormerName(name)])
        return copies

    def _choose(
        self, names: Sequence[str], moment: float | None, catalogs: Mapping[str, Catalog]
    ) -> dict[str, Choice]:
        if self._wish.backup_id:
            named = find_backup(self._wish.backup_id, catalogs)
            return {
                name: choose_for_backup(
                    name,
                    named,
                    catalogs,
                    moment if name_kind(self._project, name) == "postgresql" else None,
                )
                for name in names
            }
        choices = dict.fromkeys(names, Choice(at=moment or LATEST))
        if moment is None and self._wish.directory is not None:  # A host may have newer ones.
            for name in names:
                rows = list_regular(catalogs[name])
                if rows and all(row.at for row in rows):  # Only a host can date the others.
                    newest = max(reversed(rows), key=lambda row: row.generation)
                    choices[name] = Choice(backup_id=newest.id)
        return choices

    def _read_backups(self, written: FleetFile) -> FleetWithBackups:
        return BackupPreparation(
            self._ring,
            FleetWithBackups.start_from(written),
            self._state,
            self._target.setup,
            rotated_secrets=(),
            is_dry_run=False,
        ).run()

    def _require_backups(self, fleet: FleetWithBackups, lost: Sequence[str]) -> None:
        """Raise an error unless all data of the project is going to be restored."""
        application, needed = self._project.service, set(lost)
        if not self._is_declared and application in fleet.saved:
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
            raise _build_missing_error(fleet, missing)

    def _build_source(self, fleet: FleetWithBackups, service: str) -> BackupSource:
        values = fleet.provided_values
        access = values.get(ACCESS_SECRET, "")
        if not access and not is_on_hosts(fleet.backups.place):
            access = self._stored_access  # A new host gets its own only with the deployment.
        return BackupSource(
            service=service,
            place=fleet.backups.place,
            key=values.get(name_key_secret(service)) or find_fleet_key(self._ring, self._state),
            access=access,
        )

    @cached_property
    def _stored_access(self) -> str:
        location = fetch_location(self._ring, self._state)
        return "" if location is None else location.access

    def _read_catalogs(self, fleet: FleetWithBackups, names: Sequence[str]) -> dict[str, Catalog]:
        if not self._wish.backup_id:
            return {}
        sources = {name: self._build_source(fleet, name) for name in names}
        return {
            name: read_source(self._ring, self._hosts[name], source).catalog
            for name, source in sources.items()
        }

    def _build_request(self, fleet: FleetWithBackups, name: str, choice: Choice) -> ChooseRecovery:
        source, kind = self._build_source(fleet, name), name_kind(self._project, name)
        return ChooseRecovery(
            service=name,
            kind="" if kind == FILES else kind,
            location=Location(place=source.place, key=source.key, access=source.access),
            backup_id=choice.backup_id,
            at=None if choice.at == LATEST else choice.at,
            allows_differences=self._wish.allows_differences,
        )

    def _preview(self, request: ChooseRecovery) -> RestorePoint:
        point = self._ring.send_to(self._hosts[request.service], replace(request, dry_run=True))
        say(f"{request.service} gets {point.describe()}")
        return point

    # --- The variables

    def _read_settings(self, fleet: FleetWithBackups, name: str, backup_id: str) -> SavedGroup:
        """Return the settings in a backup. PostgreSQL's log has no ID, and gets the newest ones."""
        if name in fleet.saved and backup_id in ("", fleet.saved[name].id):
            return fleet.saved[name].group
        source = self._build_source(fleet, name)
        request = ReadBackupSettings(service=name, backup_id=backup_id, source=source)
        return self._ring.send_to(self._hosts[name], request).group

    def _restore_server_settings(
        self, fleet: FleetWithBackups, points: Mapping[str, RestorePoint]
    ) -> FleetWithBackups:
        saved = {
            name: self._read_settings(fleet, name, point.backup_id)
            for name, point in points.items()
            if name != self._project.service
        }
        hosts = place_services(self._target, fleet, self._state)
        tables = stage_server_settings(self._checkout, self._ring, self._state, saved, hosts)
        return replace(fleet, restored_variables=fleet.restored_variables | tables)

    def _restore_settings(self, fleet: FleetWithBackups, saved: SavedGroup) -> FleetWithBackups:
        if not self._is_declared:
            return self._restore_first_settings(fleet, saved)
        variables = stage_saved_variables(self._checkout, self._ring, self._state, saved)
        return replace(fleet, restored_variables={str(self._project.group): variables})

    def _restore_first_settings(
        self, fleet: FleetWithBackups, saved: SavedGroup
    ) -> FleetWithBackups:
        """Give a new ring the saved variables, and passwords that the lost hosts do not know."""
        project, application = self._project, self._project.service
        kinds = [name_kind(project, name) for name in fleet.services if name != application]
        servers = {name: item.group for name, item in fleet.saved.items() if name != application}
        for line in describe_exposure(project, saved, servers):
            say(line)
        logins = {kind: name_login_secret(application, kind) for kind in kinds}
        fleet = replace(fleet, exposed_secrets=tuple(logins.values()))
        if POSTGRESQL in logins:
            saved, password = renew_copied_password(saved)
            provided = {logins[POSTGRESQL]: password} if password else {}
            fleet = replace(fleet, provided_values=fleet.provided_values | provided)
        plain, secrets = read_saved_variables(saved, str(project.group), {})
        # The deployment takes the generated secrets from the newest backup.
        newest = read_generated_secrets(fleet.saved[application].group)
        secrets.update(read_generated_secrets(saved).items() - newest.items())
        readers = place_services(self._target, fleet, self._state)[application]
        store = VariableStore(self._checkout, self._ring, self._state, readers)
        if table := store.stage(plain, secrets):
            store.store_first(table)
        return fleet
