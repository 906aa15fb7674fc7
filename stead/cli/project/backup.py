"""The `stead backup` and `stead restore` commands."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from stead.cli.project.options import env_option, hosts_option
from stead.cli.project.up import show_result
from stead.environments import format_project_command
from stead.files import project_directory
from stead.files.project_file import Project
from stead.hosts import restore_time, running_jobs
from stead.hosts.local_backup_keys import supplying_keys
from stead.hosts.options import yes_option
from stead.plan.restore_plan import LAST_FAILED
from stead.project_location import PROJECT_FILE
from steadlib.cli import declare
from steadlib.cli.console import say
from steadlib.cli.file_arguments import read_argument_bytes
from steadlib.cli.options import json_option
from steadlib.errors import UnavailableError, UsageError
from steadlib.limits import KEY_TEXT_MAX
from steadlib.text import decode_text
from supervisor.base import clock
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
    """Back up files, databases, configuration and secrets now, as the schedule does."""
    check_backup_options(environment, copy, lists=lists)
    run_on_fleet_engine(environment, copy_to, copy, lists=lists, test=test, as_json=as_json)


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
    if from_env is not None:
        require_other_environment(checkout.project, from_env)
    keys: tuple[str, ...] = ()
    if key:
        key_text = decode_text(read_argument_bytes(key, limit=KEY_TEXT_MAX), subject=key)
        keys = tuple(key_text.split())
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


def parse_target(at: str | None, before_release: str | None) -> float | None:
    """Validate the options that name a moment, and return that of `--at`."""
    if before_release is None:
        return None if at is None else restore_time.parse_at(at, clock.wall())
    if at is not None:
        raise UsageError("--at", "cannot be combined with --before-release", next="omit one")
    if not re.fullmatch(rf"[0-9]{{1,9}}|{LAST_FAILED}", before_release):
        raise UsageError(
            f"--before-release {before_release[:60]}",
            "names no deployment",
            next=f"pass a number from `stead releases`, or {LAST_FAILED}",
        )
    return None


def require_other_environment(project: Project, name: str) -> None:
    source = click.get_current_context().get_parameter_source("environment")
    if name in ("", project.environment) or source is click.core.ParameterSource.DEFAULT:
        raise UsageError(
            "--from-env",
            "requires --env with another environment, whose data is replaced",
            next="name both, as in: stead restore --env staging --from-env production",
        )
