"""Prepare a restore of a project whose data stays on its hosts.

Each service has its own backups. An ID names one of them, and the other services return to the
backups or the moment that belong to it. The variables come from the application's backup, even if
it has no files.

The data, the variables and the release are one change, which the hosts undo as a whole if the
application fails.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from typing import Any

from msgspec.structs import replace

from stead.apply.options import ApplyOptions
from stead.apply.outdated_checkout import Clone, UndoPolicy
from stead.apply.project_backup_key import keep_key
from stead.apply.ring import Ring
from stead.cli.fleet import backup
from stead.cli.fleet.backup_stores import read_source
from stead.cli.fleet.restore import PartChooser
from stead.cli.fleet.restore_sources import OtherProject, SourceOptions, Wish, open_source
from stead.cli.project import last_deployment
from stead.cli.project.backing_up import list_backed_up
from stead.cli.project.backup_choice import Choice, choose_for_backup, find_backup
from stead.cli.project.connecting import translate_for_ring
from stead.cli.project.restore_wish import PreparedRestore, RestoreWish, name_kind
from stead.cli.project.saved_variables import stage_saved_variables, stage_server_settings
from stead.clones import get_deployer_name
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import FleetFile
from stead.files.project_directory import ProjectDirectory
from stead.hosts.confirmation import confirm_plan
from stead.plan import restore_plan
from stead.plan.fleet_plan import FleetPlan
from stead.plan.restore_plan import RestorePart
from stead.plan.ring_state import RingState
from steadlib.cli.console import say
from steadlib.errors import ConflictError, NotFoundError, SteadError, UsageError
from supervisor.fleet.core.declaration import DeclaredData
from supervisor.fleet.core.project_history import Entry
from supervisor.fleet.data.messages import ReadBackupSettings, RestoreService
from supervisor.fleet.project_messages import GetProjectHistory
from supervisor.model.backups.moments import LATEST, describe_moment
from supervisor.model.backups.tasks import BackupContents, Catalog, RestorePoint
from supervisor.model.backups.undo_ids import is_undo_id


class DataReplacement:
    """One restore. `cleanup` deletes what is sent to the hosts for it."""

    def __init__(
        self,
        checkout: ProjectDirectory,
        wish: RestoreWish,
        origin: OtherProject | None,
        ring: Ring,
        state: RingState,
        cleanup: ExitStack,
    ) -> None:
        self._checkout, self._project = checkout, checkout.project
        self._wish, self._origin = wish, origin
        self._ring, self._state, self._cleanup = ring, state, cleanup
        self._choosers: list[PartChooser] = []

    def prepare(
        self, fleet: FleetFile, options: ApplyOptions, repeated: Mapping[str, str]
    ) -> PreparedRestore:
        """Return the restore. `repeated` has the backup IDs of a failed attempt, by service."""
        wish, moment = self._wish, self._wish.at
        keep_key(self._ring, self._state)
        if wish.before_release:
            deployment, earlier = self._find_deployment()
            moment = deployment.at - restore_plan.BEFORE_REVISION_S
            if self._origin is None and not wish.force:
                fleet, options = self._return_to_release(earlier, fleet, options)
        services = sorted(self._state.fleet.declaration.services.keys() & fleet.services.keys())
        prepared = FleetWithBackups.start_from(fleet)
        if is_undo_id(wish.backup_id):
            return self._add_parts(prepared, options, self._find_replaced_data(services))
        if wish.is_move and not (wish.backup_id or moment or wish.directory or self._origin):
            # The move brings PostgreSQL's last commit, as its log would.
            services = [name for name in services if name_kind(self._project, name) != "postgresql"]
        requests = self._build_requests(services, moment, repeated)
        own_request = requests.pop(self._project.service)
        parts = [self._choose(request) for request in requests.values()]
        declared = self._state.fleet.declaration.data.get(self._project.service, DeclaredData())
        if declared.is_disposable:
            application = self._choose_for_variables(own_request)
        else:
            application = self._choose(own_request)
        self._refuse_continued_data([*parts, application])
        self._refuse_older_backups([application, *parts], is_repeated=bool(repeated))
        contents = self._read_contents(application)
        has_files = backup.get_status(self._state, self._project.service).has_data
        if not declared.is_disposable and (has_files or contents.has_data):
            parts.append(application)
        if self._origin is None:
            if not parts:  # Any part would make the deployment ask.
                moment_text = describe_moment(application.point.at)
                confirm_plan([f"restore the variables of {moment_text}"], yes=options.yes)
            table = stage_saved_variables(self._checkout, self._ring, self._state, contents.group)
            tables = {str(self._project.group): table, **self._stage_server_settings(parts)}
            prepared = replace(prepared, restored_variables=tables)
        elif not parts:
            raise NotFoundError(f"environment {self._origin.environment}", "has no data to restore")
        if has_files:
            options = self._add_backup_of_files(options)
        if self._origin is not None:
            return self._add_parts(prepared, options, parts)
        return replace(self._add_parts(prepared, options, parts, application), saved=contents.group)

    def _add_backup_of_files(self, options: ApplyOptions) -> ApplyOptions:
        """Return options that save the replaced files once the plan is confirmed."""

        def before_steps(plan: FleetPlan) -> None:
            options.before_steps(plan)
            for chooser in self._choosers:
                chooser.back_up_replaced_files()

        return replace(options, before_steps=before_steps)

    def _add_parts(
        self,
        fleet: FleetWithBackups,
        options: ApplyOptions,
        parts: Sequence[RestorePart],
        with_variables: RestorePart | None = None,
    ) -> PreparedRestore:
        if parts:
            plan = restore_plan.plan_restore(parts, self._state.fleet.declaration)
            options = replace(options, restore=plan)
        points = {part.request.service: part.point for part in (with_variables, *parts) if part}
        ids = [point.backup_id for point in points.values()]
        return PreparedRestore(
            fleet=replace(fleet, restored_services=tuple(part.request.service for part in parts)),
            options=options,
            backup_id=next((item for item in ids if item.startswith(self._wish.backup_id)), ids[0]),
            points=points,
        )

    # --- The release

    def _find_deployment(self) -> tuple[Entry, Entry]:
        ring = self._ring
        if self._origin is not None:
            if self._origin.opened is None:
                cause = "needs the other environment's hosts, which --from does not ask"
                raise UsageError("--before-release", cause, next="name the moment with --at")
            ring, _ = self._origin.opened
        history = ring.send(GetProjectHistory()).entries[::-1]
        return restore_plan.find_project_deployment(history, self._wish.before_release)

    def _return_to_release(
        self, earlier: Entry, fleet: FleetFile, options: ApplyOptions
    ) -> tuple[FleetFile, ApplyOptions]:
        """Return the file and the options that deploy an earlier release, not the checkout."""
        builds = {build.release for build in self._state.fleet.declaration.builds}
        if earlier.is_built and earlier.release not in builds:
            source = f"commit {earlier.commit}" if earlier.commit else "its source"
            advice = f"check out {source}, and add --force"
            raise ConflictError(f"release {earlier.number}", "is no longer stored", next=advice)
        say(f"returning to release {earlier.number}; --force would deploy this directory instead")
        clone = None
        if earlier.checkout is not None:
            author = get_deployer_name(self._checkout.path)
            clone = Clone(
                fleet.path, replace(earlier.checkout, by=author), undo_policy=UndoPolicy.ALLOW
            )
        pinned = replace(options.builds, pinned={self._project.service: earlier.release})
        options = replace(options, builds=pinned, clone=clone)
        binds = tuple(
            sorted(bind.name for bind in fleet.services[self._project.service].spec.binds)
        )
        if binds != earlier.binds:
            fleet = translate_for_ring(self._checkout, self._state, earlier.binds)
        return fleet, options

    # --- The data

    def _build_request(self, service: str) -> RestoreService:
        wish = self._wish
        return RestoreService(
            service=service, allows_differences=wish.allows_differences, job_wait_s=wish.job_wait_s
        )

    def _build_requests(
        self, services: Sequence[str], moment: float | None, repeated: Mapping[str, str]
    ) -> dict[str, RestoreService]:
        choices = {name: Choice(backup_id=repeated.get(name, ""), at=moment) for name in services}
        is_copy = self._origin is not None and self._wish.directory is None
        if is_copy and moment is None and not repeated:
            choices = dict.fromkeys(services, Choice(at=LATEST))  # No mistake is being undone.
        if self._wish.backup_id:
            catalogs, errors = self._read_catalogs(services)
            named = find_backup(self._wish.backup_id, catalogs, errors)
            for name in services:
                log_moment = moment if name_kind(self._project, name) == "postgresql" else None
                choices[name] = choose_for_backup(name, named, catalogs, log_moment)
        return {
            name: replace(
                self._build_request(name),
                backup_id=choice.backup_id,
                at=None if choice.at == LATEST else choice.at,
                is_latest=choice.at == LATEST,
            )
            for name, choice in choices.items()
        }

    def _name_source(self, service: str) -> str:
        """Return the service whose backups a service gets."""
        if self._wish.origin is None:
            return service
        return self._wish.origin.project.service + service.removeprefix(self._project.service)

    def _read_catalogs(
        self, services: Sequence[str]
    ) -> tuple[dict[str, Catalog], list[SteadError]]:
        """Return the backups that each service could get, and why some may be missing."""
        origin = self._origin
        sources = {self._name_source(name): name for name in services}
        errors = []
        if (directory := self._wish.directory) is not None:
            backup_name = origin.backup_name if origin else self._state.backup_name
            catalogs = backup.read_copied_catalogs(directory, backup_name, list(sources))
        else:
            ring, state = origin.opened if origin and origin.opened else (self._ring, self._state)
            names = sources.keys() & list_backed_up(self._project, state)
            histories = {name: backup.fetch_history(ring, state, name) for name in sorted(names)}
            catalogs = {name: history.catalog for name, history in histories.items()}
            errors = [error for history in histories.values() for error in history.errors]
        return {sources[name]: catalogs[name] for name in sources.keys() & catalogs.keys()}, errors

    def _choose(self, request: RestoreService) -> RestorePart:
        name = request.service
        if backup.has_separate_data(self._state, name) and not request.backup_id:
            advice = f"pass the ID of one host's backup of {name} from stead backup --list"
            raise ConflictError(name, "has other files on each host", next=advice)
        sources = self._build_sources(name)
        self._choosers.append(PartChooser(self._ring, self._state, sources, self._cleanup))
        return self._choosers[-1].choose(request, None)

    def _refuse_continued_data(self, parts: Sequence[RestorePart]) -> None:
        """Refuse to start a second copy of a project that has been restored on other hosts."""
        for part in parts:
            name = part.request.service
            is_outdated = (
                part.point.newest_generation > backup.get_status(self._state, name).generation
            )
            if is_outdated and not self._wish.backup_id:
                raise ConflictError(
                    f"the backups of {name}",
                    "show that the project has been restored on other hosts since",
                    next="run git pull; or, to return to these hosts, pass the ID of a backup",
                )

    def _refuse_older_backups(self, parts: Sequence[RestorePart], *, is_repeated: bool) -> None:
        if not (self._wish.is_specific or is_repeated):
            points = {part.request.service: part.point for part in parts}
            last_deployment.read(self._checkout).refuse_older_backups(points, self._state.fleet)

    def _build_sources(self, service: str) -> SourceOptions:
        sources = SourceOptions(directory=self._wish.directory)
        if self._origin is None:
            return sources
        return replace(sources, project=self._origin, service=self._name_source(service))

    def _find_replaced_data(self, services: Sequence[str]) -> list[RestorePart]:
        """Return a part for each service whose data the restore with the wished ID has replaced."""
        parts, errors = [], []
        for name in services:
            request = replace(self._build_request(name), backup_id=self._wish.backup_id)
            backup.choose_host(self._state, name)  # An unreachable host may have replaced data.
            try:
                parts.append(self._choose(request))
            except NotFoundError as error:
                errors.append(error)
        if not parts:
            raise errors[0]
        return parts

    # --- The variables

    def _choose_for_variables(self, request: RestoreService) -> RestorePart:
        """Choose a backup of an application with disposable files, which no host would stage."""
        ring, state, name = self._ring, self._state, request.service
        host = backup.choose_host(state, name)
        wish = Wish(service=name, host=host, backup_id=request.backup_id, at=request.at)
        source = self._cleanup.enter_context(
            open_source(ring, state, wish, self._build_sources(name))
        )
        if source is None:
            rows = backup.fetch_catalog(ring, state, name, host).backups
        else:
            rows = read_source(ring, host, source).catalog.backups
        if source is None or not source.is_extract:  # An extract has only the chosen backup.
            rows = [row for row in rows if request.backup_id in ("", row.id)]
        if not request.backup_id and request.at is None and not request.is_latest:
            rows = [row for row in rows if not row.is_interim] or rows
        if not (rows := [row for row in rows if row.at <= (request.at or LATEST)]):
            raise NotFoundError(name, "has no backup of that time", next="stead backup --list")
        row = max(rows, key=lambda row: row.at)
        point = RestorePoint(
            backup_id=request.backup_id or row.id, at=row.at, generation=row.generation
        )
        return RestorePart(
            host=host, request=replace(request, source=source), subject=name, point=point
        )

    def _stage_server_settings(self, parts: Sequence[RestorePart]) -> dict[str, dict[str, Any]]:
        """Return the settings of the servers that get a backup. PostgreSQL's log has none."""
        saved = {
            part.request.service: self._read_contents(part).group
            for part in parts
            if part.request.service != self._project.service and part.point.backup_id
        }
        hosts = {part.request.service: [part.host] for part in parts}
        return stage_server_settings(self._checkout, self._ring, self._state, saved, hosts)

    def _read_contents(self, part: RestorePart) -> BackupContents:
        request = ReadBackupSettings(
            service=part.request.service, backup_id=part.point.backup_id, source=part.request.source
        )
        return self._ring.send_to(part.host, request)
