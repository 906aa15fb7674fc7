"""Carry out `stead restore`, a deployment that also replaces a project's data and variables.

data_replacement.py prepares it if the data stays on its hosts, and data_recovery.py if those hosts
are lost.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from msgspec.structs import replace

from stead.apply.backup_keys import advise_key
from stead.apply.options import ApplyOptions
from stead.apply.packages.releases import BuildOptions
from stead.apply.target import Target
from stead.cli.fleet.restore_sources import OtherProject
from stead.cli.project import connecting, data_recovery, deploying
from stead.cli.project.backing_up import build_no_backups_error, name_project_backups
from stead.cli.project.data_replacement import DataReplacement
from stead.cli.project.hints import advise_for_project
from stead.cli.project.host_departure import HostOptions
from stead.cli.project.restore_wish import PreparedRestore, RestoreWish, name_kind
from stead.files.fleet_file import FleetFile
from stead.files.project_directory import ProjectDirectory
from stead.files.project_file import Project
from stead.hosts.backup_schedule import BACKUPS_DISABLED
from stead.hosts.restore_time import format_at
from stead.plan.ring_state import RingState
from stead.project.up import Result
from steadlib.errors import ConflictError, DeniedError, SteadError, UsageError
from supervisor.model.backups.undo_ids import is_undo_id


def restore(checkout: ProjectDirectory, wish: RestoreWish, *, yes: bool) -> Result:
    project = checkout.project
    _check_wish(checkout, wish)
    _refuse_if_former_hosts_serve(checkout)
    prepared: list[PreparedRestore] = []
    with ExitStack() as cleanup:
        origin = _open_origin(wish, cleanup)
        advise_for_project(project)

        def prepare(
            target: Target, fleet: FleetFile, options: ApplyOptions, state: RingState
        ) -> tuple[FleetFile, ApplyOptions]:
            if lost := data_recovery.list_lost_services(target, fleet, state):
                recovery = data_recovery.DataRecovery(checkout, wish, target, state, cleanup)
                prepared.append(recovery.prepare(fleet, options, lost))
            else:
                replacement = DataReplacement(checkout, wish, origin, target.ring, state, cleanup)
                prepared.append(replacement.prepare(fleet, options))
            return prepared[0].fleet, prepared[0].options

        options = deploying.build_options(BuildOptions(), yes=yes)
        # With --before-release, the checkout is either not deployed or meant to be older.
        force = wish.force or bool(wish.before_release and origin is None)
        hosts = HostOptions(may_leave_data=True, job_wait_s=wish.job_wait_s)
        with _asking_for_existing_key(project):
            result = deploying.deploy(
                checkout, options, force=force, command="restore", hosts=hosts, adjust=prepare
            )
    moments = {name_kind(project, name): format_at(at) for name, at in prepared[0].moments.items()}
    return replace(result, backup=prepared[0].backup_id, resumed=False, moments=moments)


@contextmanager
def _asking_for_existing_key(project: Project) -> Iterator[None]:
    """Replace the advice to create a key, which would not open the backups."""
    try:
        yield
    except UsageError as error:
        if not error.data.get("lacks_backup_key"):
            raise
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


def _refuse_if_former_hosts_serve(checkout: ProjectDirectory) -> None:
    """Refuse to start a second copy of the project on hosts that are all new."""
    project, former_hosts = checkout.project, checkout.previous_hosts
    labels = {login.label for login in project.hosts}
    if not former_hosts or any(login.label in labels for login in former_hosts):
        return
    former_project = replace(project, hosts=former_hosts, placement={})
    is_running = False
    with (
        suppress(SteadError),
        connecting.open_project(replace(checkout, project=former_project), is_quiet=True) as opened,
    ):
        is_running = opened.state.fleet.declaration.services[project.service].parse().should_run
    if is_running:
        copying, restoring = "", "restore again"
        if not project.backup_location:
            copying, restoring = " --copy-to DIR", "restore with --from DIR"
        raise ConflictError(
            project.service,
            "still runs on its former hosts, whose later writes would be lost",
            next=f"run stead backup{copying} and stead down, and then {restoring}",
        )
