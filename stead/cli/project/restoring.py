"""Carry out `stead restore`, a deployment that also replaces a project's data and variables.

data_replacement.py prepares it if the data stays on its hosts, and data_recovery.py if those hosts
are lost. data_move.py adds a second deployment if the data leaves hosts that are reachable.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from msgspec.structs import replace

from stead.apply.backup_keys import advise_key
from stead.apply.options import ApplyOptions
from stead.apply.packages.releases import BuildOptions
from stead.apply.project_backup_key import keep_key
from stead.apply.ring import Ring
from stead.apply.target import Target
from stead.cli.fleet.backup import read_copied_catalogs
from stead.cli.fleet.restore_sources import OtherProject
from stead.cli.project import (
    connecting,
    data_move,
    data_recovery,
    deploying,
    last_deployment,
    repeated_restore,
)
from stead.cli.project.backing_up import (
    build_no_backups_error,
    fetch_catalogs,
    name_project_backups,
)
from stead.cli.project.backup_sets import list_regular
from stead.cli.project.data_replacement import DataReplacement
from stead.cli.project.hints import advise_for_project
from stead.cli.project.host_departure import NO_HOST_OPTIONS, HostOptions
from stead.cli.project.restore_wish import PreparedRestore, RestoreWish, name_kind
from stead.cli.project.result import Result
from stead.cli.project.saved_files import add_missing_files, revert_files
from stead.files.fleet_file import FleetFile
from stead.files.project_directory import ProjectDirectory
from stead.files.project_file import Project
from stead.hosts.backup_schedule import BACKUPS_DISABLED
from stead.hosts.confirmation import confirm_plan
from stead.hosts.restore_time import format_at
from stead.plan.fleet_plan import FleetPlan
from stead.plan.ring_state import RingState
from steadlib.cli.console import say
from steadlib.errors import (
    BuildError,
    ConflictError,
    DeniedError,
    ServiceError,
    SteadError,
    UsageError,
)
from supervisor.fleet.core.project_history import Command
from supervisor.fleet.core.unfinished_restore import UnfinishedRestore
from supervisor.fleet.project_messages import RecordRestore
from supervisor.model.backups.moments import describe_moment
from supervisor.model.backups.source_paths import is_on_hosts
from supervisor.model.backups.undo_ids import is_undo_id
from supervisor.model.groups.config import hash_text


def restore(checkout: ProjectDirectory, wish: RestoreWish, *, yes: bool) -> Result:
    _check_wish(checkout, wish)
    wish = replace(wish, copy_hash=_hash_copy(checkout, wish))
    if (present := data_move.find_present_hosts(checkout)) is None:
        return Restore(checkout, wish, yes=yes).run()
    say(f"restoring {checkout.project.service} on its present hosts, and moving it afterwards")
    return Restore(present, replace(wish, is_move=True), yes=yes).run(destination=checkout)


class Restore:
    """One restore onto the hosts of `checkout`."""

    def __init__(self, checkout: ProjectDirectory, wish: RestoreWish, *, yes: bool) -> None:
        self._checkout, self._wish, self._yes = checkout, wish, yes
        self._cleanup = ExitStack()
        self._origin: OtherProject | None = None
        self._prepared: PreparedRestore | None = None
        self._record: UnfinishedRestore | None = None
        self._has_deferred_location = False
        # With --before-release, the checkout is either not deployed or meant to be older.
        self._force = wish.force or bool(wish.before_release and wish.origin is None)

    def run(self, destination: ProjectDirectory | None = None) -> Result:
        """Restore the project, and then move it if `destination` has other hosts."""
        project = self._checkout.project
        with self._cleanup, _translating_errors(project):
            self._origin = _open_origin(self._wish, self._cleanup)
            advise_for_project(project)
            result = self._deploy_with_any_release()
            prepared, record = self._prepared, self._record
            assert record is not None
            if prepared is not None and prepared.saved is not None and prepared.saved.has_files:
                with connecting.open_ring(self._checkout, is_quiet=True) as (_, ring, _):
                    revert_files(ring, str(project.group), prepared.saved.files)
            if self._has_deferred_location:
                result = self._declare_location()
            if destination is not None:
                result = self._move(destination)
            last_deployment.record_base_backups(self._checkout, record.backup_ids.values())
            with connecting.open_ring(destination or self._checkout, is_quiet=True) as (_, ring, _):
                ring.send(RecordRestore(restore=None))
        moments = {name_kind(project, name): format_at(at) for name, at in record.moments.items()}
        return replace(result, backup=record.backup_id, resumed=prepared is None, moments=moments)

    def _deploy(
        self,
        checkout: ProjectDirectory,
        adjust: deploying.Adjustment,
        builds: BuildOptions,
        hosts: HostOptions = NO_HOST_OPTIONS,
    ) -> Result:
        wish = self._wish
        hosts = replace(
            hosts,
            may_leave_data=True,
            is_restore=True,
            names_data=wish.is_specific or wish.directory is not None,
            job_wait_s=wish.job_wait_s,
        )
        options = replace(deploying.build_options(builds, yes=self._yes), command=Command.RESTORE)
        return deploying.deploy(
            checkout, options, force=self._force, command="restore", hosts=hosts, adjust=adjust
        )

    def _deploy_with_any_release(self) -> Result:
        """Deploy the checkout, or the backup's release if the checkout cannot be built."""
        try:
            return self._deploy(self._checkout, self._prepare, BuildOptions())
        except BuildError as error:
            saved = self._prepared.saved if self._prepared is not None else None
            if saved is None or not saved.release:
                raise
            say(f"your checkout cannot be built: {error}")
            confirm_plan([f"deploy the backup's release {saved.release} instead"], yes=self._yes)
            builds = BuildOptions(pinned={self._checkout.project.service: saved.release})
            return self._deploy(self._checkout, self._prepare, builds)

    def _prepare(
        self, target: Target, fleet: FleetFile, options: ApplyOptions, state: RingState
    ) -> tuple[FleetFile, ApplyOptions]:
        checkout, wish, cleanup = self._checkout, self._wish, self._cleanup
        earlier, clone = state.fleet.unfinished_restore, options.clone
        lost = data_recovery.list_lost_services(target, fleet, state)
        if earlier and not lost and repeated_restore.is_continued(earlier, wish, clone, state):
            return self._continue(target, fleet, state, earlier), options
        if options.builds.pinned:  # The release is not that of the checkout's commit.
            options = replace(options, clone=None)
        if lost:
            checkout, fleet = self._defer_location(fleet, state)
            recovery = data_recovery.DataRecovery(checkout, wish, target, state, cleanup)
            prepared = recovery.prepare(fleet, options, lost)
        else:
            replacement = DataReplacement(checkout, wish, self._origin, target.ring, state, cleanup)
            prepared = replacement.prepare(
                fleet, options, self._list_retried_backups(target.ring, state, earlier)
            )
        record = UnfinishedRestore(
            wish=wish.text,
            at=state.facts.now,
            commit=clone.checkout.commit if clone is not None else "",
            revision=state.fleet.revision,
            generations={status.service: status.generation for status in state.fleet.data},
            is_recovery=prepared.is_recovery,
            backup_id=prepared.backup_id,
            moments={name: point.files_at or point.at for name, point in prepared.points.items()},
            backup_ids={name: point.backup_id for name, point in prepared.points.items()},
        )
        self._prepared, self._record = prepared, record

        def before_steps(plan: FleetPlan) -> None:
            prepared.options.before_steps(plan)
            if prepared.saved is not None and state.fleet.declaration.services:
                add_missing_files(target.ring, str(checkout.project.group), prepared.saved.files)
            target.ring.send(RecordRestore(restore=record))

        return prepared.fleet, replace(prepared.options, before_steps=before_steps)

    def _continue(
        self, target: Target, fleet: FleetFile, state: RingState, earlier: UnfinishedRestore
    ) -> FleetFile:
        """Return the file that completes a restore which has already replaced the data."""
        self._refuse_ambiguous_repetition(target.ring, state, earlier)
        say("completing the interrupted restore, which has already replaced the data")
        self._record, checkout = earlier, self._checkout
        if earlier.is_recovery and is_on_hosts(state.fleet.declaration.backups.place):
            checkout, fleet = self._defer_location(fleet, state)
        if not repeated_restore.has_lost_variables(earlier, state):
            return fleet
        recovery = data_recovery.DataRecovery(checkout, self._wish, target, state, self._cleanup)
        return recovery.repeat_variables(fleet, earlier.backup_ids)

    def _defer_location(
        self, fleet: FleetFile, state: RingState
    ) -> tuple[ProjectDirectory, FleetFile]:
        """Return the checkout and the file with which new data hosts can restore a local copy.

        They restore from their backup location, so that must be a directory at first.
        """
        checkout = self._checkout
        if self._wish.directory is None or is_on_hosts(fleet.backups.place):
            return checkout, fleet
        checkout = replace(checkout, project=replace(checkout.project, backup_location=""))
        binds = tuple(bind.name for bind in fleet.services[checkout.project.service].spec.binds)
        self._has_deferred_location = True
        return checkout, connecting.translate_for_ring(checkout, state, binds)

    def _refuse_ambiguous_repetition(
        self, ring: Ring, state: RingState, earlier: UnfinishedRestore
    ) -> None:
        """Refuse a command that could mean either the unfinished restore or a new one."""
        if not repeated_restore.is_recent(earlier, state):
            doubt = f"which began at {describe_moment(earlier.at)}"
        elif self._means_later_backup(ring, state, earlier):
            doubt = "and a later backup"
        else:
            return
        project = self._checkout.project
        raise ConflictError(
            project.service,
            f"has an unfinished restore of backup {earlier.backup_id}, {doubt}",
            next=f"finish that restore with {project.format_command('up')}, and then repeat "
            "this command if you want to replace the data again",
        )

    def _list_retried_backups(
        self, ring: Ring, state: RingState, earlier: UnfinishedRestore | None
    ) -> dict[str, str]:
        """Return the backups of the attempt that was rolled back, if the command repeats it."""
        wish = self._wish
        if not earlier or wish.is_specific or not repeated_restore.is_retried(earlier, wish, state):
            return {}
        if wish.directory is not None or self._means_later_backup(ring, state, earlier):
            return {}
        return earlier.backup_ids

    def _means_later_backup(self, ring: Ring, state: RingState, earlier: UnfinishedRestore) -> bool:
        """Return whether the command asks for the newest backup, and a user has made one since."""
        if self._wish.is_specific or self._wish.directory is not None:
            return False
        keep_key(ring, state)
        catalogs, _ = fetch_catalogs(ring, state, [self._checkout.project.service])
        rows = (row for catalog in catalogs.values() for row in list_regular(catalog))
        return any(row.at > earlier.at and not row.is_scheduled for row in rows)

    def _declare_location(self) -> Result:
        """Deploy the file's `backup-to`, after new hosts have restored a local copy."""
        return self._deploy(
            self._checkout,
            lambda _target, fleet, options, _state: (fleet, options),
            BuildOptions(),
            HostOptions(keeps_releases=True),
        )

    def _move(self, destination: ProjectDirectory) -> Result:
        def bring_backups(
            target: Target, fleet: FleetFile, options: ApplyOptions, state: RingState
        ) -> tuple[FleetFile, ApplyOptions]:
            return data_move.bring_backups(target, fleet, state, self._cleanup), options

        labels = {login.label for login in destination.project.hosts}
        leaving = tuple(
            login for login in self._checkout.project.hosts if login.label not in labels
        )
        hosts = HostOptions(keeps_releases=True, removed=leaving)
        return self._deploy(destination, bring_backups, BuildOptions(), hosts)


@contextmanager
def _translating_errors(project: Project) -> Iterator[None]:
    """Give a project's exit codes to an incomplete backup and to a missing key."""
    try:
        yield
    except ConflictError as error:
        if not error.data.get("is_incomplete"):
            raise
        advice = "choose another backup, or add --partial"
        raise ServiceError(error.thing, error.cause, next=advice) from None
    except UsageError as error:
        if not error.data.get("lacks_backup_key"):
            raise
        # The error advises a new key, which would not open the backups.
        subject, advice = (
            f"the backup key of {project.service}",
            advise_key(name_project_backups(project)),
        )
        raise DeniedError(subject, "is not on this machine", next=advice) from None


def _check_wish(checkout: ProjectDirectory, wish: RestoreWish) -> None:
    if is_undo_id(wish.backup_id):
        if wish != RestoreWish(
            backup_id=wish.backup_id,
            allows_differences=wish.allows_differences,
            job_wait_s=wish.job_wait_s,
            force=wish.force,
        ):
            advice = "omit --at, --before-release, --from and --from-env"
            raise UsageError(wish.backup_id, "names data that a restore has replaced", next=advice)
    elif checkout.project.backup_schedule == BACKUPS_DISABLED and wish.origin is None:
        raise build_no_backups_error(checkout.project)


def _hash_copy(checkout: ProjectDirectory, wish: RestoreWish) -> str:
    """Identify the backups that `--from` names, whose path differs between machines."""
    if wish.directory is None:
        return ""
    backup_name, backup_ids = name_project_backups((wish.origin or checkout).project), []
    with suppress(SteadError):  # The restore explains what is wrong with the directory.
        catalogs = read_copied_catalogs(wish.directory, backup_name, ())
        backup_ids = sorted(row.id for catalog in catalogs.values() for row in catalog.backups)
    return hash_text(" ".join(backup_ids) or str(wish.directory))


def _open_origin(wish: RestoreWish, cleanup: ExitStack) -> OtherProject | None:
    if wish.origin is None:
        return None
    project = wish.origin.project
    origin = OtherProject(
        environment=project.environment, backup_name=name_project_backups(project)
    )
    if wish.directory is not None:
        return origin
    opened = cleanup.enter_context(connecting.open_project(wish.origin))
    return replace(origin, opened=(opened.ring, opened.state))
