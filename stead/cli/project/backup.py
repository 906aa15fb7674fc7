"""The `stead backup` and `stead restore` commands."""

from __future__ import annotations

import re
import shlex
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

import click
from msgspec.structs import replace

from hart.archive.tar_sink import open_tar_sink
from stead.cli.project.engine import uses_fleet_engine
from stead.cli.project.operate import connect_hosts
from stead.cli.project.options import env_option, hosts_option
from stead.cli.project.up import show_result
from stead.environments import format_project_command
from stead.files import project_directory
from stead.files.project_file import Project
from stead.hosts import restore_time, running_jobs
from stead.hosts.backup_copy import read_catalog, update_copy
from stead.hosts.backup_schedule import BACKUPS_DISABLED
from stead.hosts.local_backup_keys import save_local_key, supplying_keys
from stead.hosts.operations import RunJob
from stead.hosts.options import show_equivalent_command, yes_option
from stead.project.agent_protocol.operations import BackupKey, ListBackups, PackBackups
from stead.project.hosts import Hosts
from stead.project.recovery import restore_project
from stead.project.restoring import moments, plan
from stead.project.restoring.restore import RestoreOptions
from stead.project.steps import archivers, backups
from stead.project.up import Request, build_and_lock
from stead.project_location import PROJECT_FILE
from steadlib.cli import declare
from steadlib.cli.console import say, show_outcome, show_rows, warn
from steadlib.cli.file_arguments import read_argument_bytes
from steadlib.cli.options import json_option
from steadlib.errors import NotFoundError, ServiceError, SteadError, UnavailableError, UsageError
from steadlib.files import make_dirs, translate_os_errors
from steadlib.limits import KEY_TEXT_MAX
from steadlib.messages import to_plain
from steadlib.text import decode_text
from supervisor.backups import restore_choice
from supervisor.backups.snapshots import ListedBackup, describe_backup
from supervisor.base import clock
from supervisor.model.backups.backup_location import BackupPlace
from supervisor.model.backups.backup_state import BackupState
from supervisor.model.messages.service import StartService, StopService
lazy from stead.cli.project import backing_up, restoring
lazy from stead.cli.project.restore_wish import RestoreWish

DIRECTORY_TYPE = click.Path(path_type=Path, file_okay=False)


@declare.command(
    "backup", "Back up this project's data and secrets now", section=declare.Section.DEPLOY
)
@click.option(
    "--list", "lists", is_flag=True, help="List the existing backups instead of creating one."
)
@click.option(
    "--test",
    is_flag=True,
    help="Also run the weekly restore test now. The live data is not affected.",
)
@click.option(
    "--copy-to",
    type=DIRECTORY_TYPE,
    metavar="DIR",
    help="Afterwards, download all backups, encrypted, to DIR/NAME.project on this machine.",
)
@click.option(
    "--from",
    "copy",
    type=DIRECTORY_TYPE,
    metavar="DIR",
    help="With --list, read a directory created by --copy-to instead of connecting to the hosts.",
)
@env_option
@json_option
def backup(
    copy_to: Path | None,
    copy: Path | None,
    environment: str,
    *,
    lists: bool,
    test: bool,
    as_json: bool,
) -> None:
    """Back up files, databases, configuration and secrets now, as the hourly job does.

    This is equivalent to running `stead svc run-once SERVICE-backup` on the host that stores the
    data.
    """
    check_backup_options(environment, copy, lists=lists)
    if uses_fleet_engine():
        run_on_fleet_engine(environment, copy_to, copy, lists=lists, test=test, as_json=as_json)
        return
    if copy is not None:
        project = project_directory.find_project(environment).project
        rows = read_catalog(find_local_repository(copy, project.service))
        show_backups(project, rows, as_json=as_json)
        return
    with (
        suggest_copy(is_listing=lists),
        connect_hosts(environment, "stead export --output FILE") as hosts,
    ):
        project, host = hosts.project, hosts.data_host
        job = backups.get_job_name(project.service)
        if lists and hosts.is_in_fleet:
            say("these are the project's backups; next: stead --env fleet.toml backup --list")
        else:
            hosts.refuse_if_in_fleet("beside its fleet file, run stead --env fleet.toml backup")
        # A fleet has unloaded the job, so its absence then says nothing about the data host.
        is_data_host = hosts.is_in_fleet and host.id == hosts.project_record.data_host
        is_lost = job not in host.services and not is_data_host
        if lists and is_lost and show_surviving_backups(hosts, as_json=as_json):
            return
        if not hosts.is_in_fleet:
            require_backup_job(hosts, job)
        save_local_key(project.service, host.call(BackupKey(project.service)))
        if lists:
            show_backups(project, host.call(ListBackups(project.service)), as_json=as_json)
            if hosts.project_record.archives_log and not as_json:
                plan.show_log_ranges(plan.read_sources(hosts))
            return
        if copy_to is not None:
            require_backups_on_host(hosts)
        show_equivalent_command(["svc", "run-once", job], host.label)
        previous_state, _ = backups.read_backup_state(hosts)
        # `stead down` has stopped the job, so start it until this command finishes.
        if host.services[job].desired == "down":
            host.send(StartService(name=job, wait_s=0))
            hosts.callback(host.send, StopService(name=job))  # Runs when the `with` block exits.
        try:
            host.call(RunJob(job, ["--test"] if test else []))
        except SteadError as error:
            state, _ = backups.read_backup_state(hosts)
            has_saved_partial_backup = state.saved != previous_state.saved
            # Download a partial backup, so that one bad file does not also block the copy.
            if copy_to is not None and has_saved_partial_backup:
                say(f"copied to {download_repository(hosts, state, copy_to)}")
            raise ServiceError(
                "the backup",
                state.problem or error.cause,
                next=f"fix the problem, then run: {project.format_command('backup')}",
            ) from None
        report_and_copy_backup(hosts, previous_state, copy_to, as_json=as_json)


def check_backup_options(environment: str, copy: Path | None, *, lists: bool) -> None:
    if copy is not None and not lists:
        command = format_project_command("restore", environment)
        raise UsageError("--from", "requires --list", next=f"add --list, or run {command}")


def run_on_fleet_engine(
    environment: str,
    copy_to: Path | None,
    copy: Path | None,
    *,
    lists: bool,
    test: bool,
    as_json: bool,
) -> None:
    if lists and copy_to is not None:
        raise UsageError("--copy-to", "cannot be combined with --list", next="omit one of them")
    checkout = project_directory.find_project(environment)
    if copy is not None:
        backing_up.list_copy(checkout.project, copy, as_json=as_json)
    elif lists:
        with suggest_copy(is_listing=True):
            backing_up.list_backups(checkout, as_json=as_json)
    else:
        backing_up.back_up(checkout, copy_to, test=test, as_json=as_json)


@contextmanager
def suggest_copy(*, is_listing: bool) -> Iterator[None]:
    """Mention `--list --from` if the host that has the backups is unreachable."""
    try:
        yield
    except UnavailableError as error:
        if is_listing:
            advice = "to list the backups in a local copy, add --from DIR"
            error.next = f"{error.next}; {advice}" if error.next else advice
        raise


def show_surviving_backups(hosts: Hosts, *, as_json: bool) -> bool:
    """List the backups that can be read without the data host, and return whether there are any."""
    sources = plan.read_sources(hosts) if hosts.project_record.copy_host else []
    if snapshots := restore_choice.list_snapshots(sources):
        warn("the data host is not available, so this list may lack its newest backups")
        show_backups(
            hosts.project, [describe_backup(item, {}) for item in snapshots], as_json=as_json
        )
        if not as_json:
            plan.show_log_ranges(sources)
    return bool(snapshots)


def show_backups(project: Project, backups: Iterable[ListedBackup], *, as_json: bool) -> None:
    rows = [
        {**to_plain(row), "at": clock.format_timestamp(row.at) if row.at else None}
        for row in backups
    ]
    show_rows(
        rows,
        ("id", "at", "host", "generation", "complete", "test_passed"),
        as_json=as_json,
        empty_message=f"no backups yet; next: {project.format_command('backup')}",
    )


def report_and_copy_backup(
    hosts: Hosts, previous_state: BackupState, copy_to: Path | None, *, as_json: bool
) -> None:
    """Report a successful backup, after downloading all backups to `copy_to` if it is given."""
    project = hosts.project
    state, _ = backups.read_backup_state(hosts)
    location, saved_at, tested_at = state.place, state.saved, state.tested
    for note in state.notes:
        warn(note)
    if project.allows_separate_data and len(project.hosts) > 1:
        say(f"only the files on {hosts.data_host.label} are backed up")
    archivers.await_copy(hosts, state)
    text = f"saved to {location}"
    if tested_at != previous_state.tested and tested_at >= saved_at:
        text += "; restore test passed"
    if copy_to is not None:
        text += f"; copied to {download_repository(hosts, state, copy_to)}"
    show_outcome({"place": location, "saved": saved_at, "tested": tested_at}, text, as_json=as_json)


def require_backup_job(hosts: Hosts, job: str) -> None:
    """Raise an error unless the backup job is loaded on the host that stores the data."""
    if job in hosts.data_host.services:
        return
    for error in hosts.unreachable.values():  # The job may be on an unreachable host.
        raise error
    project = hosts.project
    next_step = project.format_command("up")
    if project.backup_schedule == BACKUPS_DISABLED:
        next_step = f"remove backup-at from {PROJECT_FILE}; {next_step}"
    raise NotFoundError(
        project.service,
        "has no backup job",
        next=hosts.project_record.unfinished_restore or next_step,
    )


def require_backups_on_host(hosts: Hosts) -> None:
    """Raise UsageError unless the backups are in a directory that `--copy-to` can download."""
    state, _ = backups.read_backup_state(hosts)
    if BackupPlace.parse(state.place).kind != "folder":
        raise UsageError(
            "--copy-to",
            "requires backups that are stored in a directory on the host",
            next="omit --copy-to: the backups are already stored off the host",
        )


def download_repository(hosts: Hosts, state: BackupState, destination: Path) -> Path:
    """Download the backup repository into a directory and return the path of the copy."""
    service = hosts.project.service
    with translate_os_errors(destination):
        make_dirs(destination, mode=0o700)
        with tempfile.TemporaryDirectory(prefix=".stead-", dir=destination) as temp_dir:
            request = PackBackups(service=service, folder=BackupPlace.parse(state.place).path)
            with open_tar_sink(Path(temp_dir), thing=f"backups of {service}") as sink:
                hosts.data_host.call(request, sink=sink)
            listing = hosts.data_host.call(ListBackups(service))
            return update_copy(Path(temp_dir, service), destination / service, state, listing)


@declare.command(
    "restore",
    "Restore this project from a backup, on the same or new hosts",
    section=declare.Section.DEPLOY,
    affects_others=True,
)
@click.argument("snapshot", required=False, default="", metavar="[ID]")
@click.option(
    "--at",
    metavar="TIME|latest",
    help="Restore PostgreSQL to this moment, and other data from the last backup before it. "
    "Examples: 10m, 14:05 (UTC), '14:05 Europe/Berlin'.",
)
@click.option(
    "--before-release",
    metavar="N|failed",
    help="Restore to just before a deployment in `stead releases`, or the last failed one.",
)
@click.option(
    "--from-env",
    metavar="NAME",
    help="Restore the data of another environment, and keep this one's settings and secrets.",
)
@hosts_option
@click.option(
    "--from",
    "copy",
    type=DIRECTORY_TYPE,
    metavar="DIR",
    help=(
        "Restore from a directory created by `stead backup --copy-to` [default: "
        "the project's backup location, or a copy on one of its hosts]."
    ),
)
@click.option(
    "--key",
    metavar="FILE|-",
    help="Encryption key of the backups [default: the key stored on this machine or on the hosts].",
)
@click.option(
    "--force", is_flag=True, help="Deploy even if the commit is older than the deployed commit."
)
@click.option(
    "--partial",
    is_flag=True,
    help="Continue even if some of the data, such as an index, cannot be restored.",
)
@running_jobs.wait_option
@env_option
@yes_option
@json_option
def restore(
    snapshot: str,
    hosts: tuple[str, ...],
    copy: Path | None,
    key: str | None,
    wait_s: float,
    environment: str,
    *,
    at: str | None,
    before_release: str | None,
    from_env: str | None,
    force: bool,
    partial: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Deploy like `stead up`, but with the data, configuration and secrets from a backup.

    The newest backup of the current data is used unless you pass an ID from `stead backup --list`.
    If the data moves to another host, PostgreSQL gets the commits that are archived by now.

    The backup is loaded and verified before any service is stopped. If the application does not
    start with the restored data, the restore is rolled back. The replaced data is kept on the host.

    \b
    Examples:
      stead restore 3f9c0a12
      stead restore --at '14:05 Europe/Berlin'
      stead restore --env staging --from-env production
      stead restore --host deploy@new1.example.org --from ~/backups
    """
    checkout = project_directory.find_project(environment, {"hosts": hosts} if hosts else {})
    moment = parse_target(at, before_release)
    source = (
        checkout.project if from_env is None else find_other_environment(checkout.project, from_env)
    )
    keys: tuple[str, ...] = ()
    if key:
        key_text = decode_text(read_argument_bytes(key, limit=KEY_TEXT_MAX), subject=key)
        keys = tuple(key_text.split())
    if uses_fleet_engine():
        wish = RestoreWish(
            backup_id=snapshot,
            at=moment,
            before_release=before_release or "",
            directory=copy,
            origin=project_directory.find_project(from_env) if from_env else None,
            allows_differences=partial,
            job_wait_s=wait_s,
            force=force,
        )
        with supplying_keys("\n".join(keys)):
            result = restoring.restore(checkout, wish, yes=yes)
        if hosts and not as_json:
            say(f"updated the hosts in {PROJECT_FILE}; commit the file")
        show_result(result, as_json=as_json)
        return
    if copy is not None:
        copy = find_local_repository(copy, source.service)
    retry_args = ["restore"]
    if snapshot:
        retry_args.append(snapshot)
    retry_args += [f"--host={host}" for host in hosts]
    values = {"at": restore_time.format_at(moment), "from-env": from_env, "from": copy, "key": key}
    retry_args += [f"--{name}={value}" for name, value in values.items() if value]
    if force:
        retry_args.append("--force")
    if partial:
        retry_args.append("--partial")
    retry_command = checkout.project.format_command(shlex.join(retry_args))
    restore_options = RestoreOptions(
        retry_command=retry_command,
        backup_id=snapshot,
        local_copy=copy,
        keys=keys,
        allows_differences=partial,
        at=moment,
        before_release=before_release or "",
    )
    request = Request(
        command_name="restore",
        job_wait_s=wait_s,
        assume_yes=yes,
        force=force,
        may_abandon_data=True,
        restore_options=restore_options,
    )
    with (
        build_and_lock(checkout, request) as (context, deployment),
        connect_hosts(from_env) if from_env else nullcontext() as origin,
    ):
        result = restore_project(context, deployment, replace(restore_options, origin=origin))
    if hosts and not as_json:
        say(f"updated the hosts in {PROJECT_FILE}; commit the file")
        record = context.hosts.project_record
        if record.backup_at and not record.archiver_members:  # An archiver makes the first one.
            say(
                f"next: {checkout.project.format_command('backup')}, to back up the data on its "
                "new host"
            )
    show_result(result, as_json=as_json)


def parse_target(at: str | None, before_release: str | None) -> float | None:
    """Validate the options that name a moment, and return that of `--at`."""
    if before_release is None:
        return None if at is None else restore_time.parse_at(at, clock.wall())
    if at is not None:
        raise UsageError("--at", "cannot be combined with --before-release", next="omit one")
    if not re.fullmatch(rf"[0-9]{{1,9}}|{moments.LAST_FAILED}", before_release):
        raise UsageError(
            f"--before-release {before_release[:60]}",
            "names no deployment",
            next=f"pass a number from `stead releases`, or {moments.LAST_FAILED}",
        )
    return None


def find_other_environment(project: Project, name: str) -> Project:
    source = click.get_current_context().get_parameter_source("environment")
    if name in ("", project.environment) or source is click.core.ParameterSource.DEFAULT:
        raise UsageError(
            "--from-env",
            "requires --env with another environment, whose data is replaced",
            next="name both, as in: stead restore --env staging --from-env production",
        )
    return project_directory.find_project(name).project


def find_local_repository(directory: Path, service: str) -> Path:
    """Return the backup repository, given its own path or the directory passed to `--copy-to`."""
    repositories = [
        path for path in (directory / service, directory) if (path / "snapshots").is_dir()
    ]
    if not repositories:
        raise NotFoundError(
            str(directory),
            f"has no backups of {service}",
            next="specify the directory that you passed to `stead backup --copy-to`",
        )
    return repositories[0]
