"""The `stead rollout restore` command, which returns groups to an earlier time."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any

import click

from steadlib.cli import declare, questions
from steadlib.cli.console import format_config_value, say, show_json, show_lines, show_rows
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import ConflictError, UsageError
from supervisor.client.sending import send
from supervisor.features.restore.messages import (
    GetRestore,
    PreviewRestore,
    RestoreDifference,
    RestoreStatus,
    StartRestore,
)

COLUMNS = ("stage", "group", "state", "runs", "because")
NOT_RESTORED = "service data, group files and secret values are not restored"


@declare.command(
    "rollout restore",
    "Restore releases and configurations to an earlier time",
    scope="ring",
    affects_others=True,
    synonyms="rewind recover",
)
@click.argument("groups", nargs=-1, metavar="[GROUP]...")
@root_option
@click.option(
    "--at",
    metavar="TIME|AGE",
    help=(
        "Time to restore to: 14:05 (UTC), '14:05 Europe/Berlin', 2026-01-31T14:05+01:00, or an age "
        "such as 2h."
    ),
)
@click.option("--undo", is_flag=True, help="Undo the last restore.")
@click.option(
    "--except",
    "without",
    multiple=True,
    metavar="GROUP",
    help="Exclude this group; may be repeated.",
)
@click.option("--dry-run", is_flag=True, help="Show the changes without applying them.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option("--now", is_flag=True, help="Ignore freezes, update windows and active alarms.")
@click.option(
    "--despite-quarantine",
    "despite",
    is_flag=True,
    help="Restore releases even if they have since been quarantined.",
)
@click.option(
    "--max-unavailable",
    metavar="N|N%",
    help="Maximum number of unavailable members per group [default: the group's setting].",
)
@click.option(
    "--min-healthy-time",
    metavar="DURATION",
    help="How long each member must stay healthy [default: the group's setting].",
)
@click.option("--reveal", is_flag=True, help="Show secret values in the diff.")
@click.option(
    "-m", "--message", metavar="TEXT", help="Reason for the restore, recorded in the history."
)
@seconds_option("--wait", "wait_s", "Wait up to SECONDS for the restore to finish [default: 0].")
@json_option
def restore(
    groups: tuple[str, ...],
    root: str | None,
    at: str | None,
    wait_s: float | None,
    as_json: bool,
    **options: Any,
) -> None:
    """Restore the releases, configurations and routes of groups to an earlier time.

    All groups are restored unless you name specific groups. The command first shows the changes and
    asks for confirmation. It then rolls out the groups in the order of their binds, in
    health-checked batches, without contacting the depot. Service data is not restored.

    Without --at or --undo, the command shows the most recent restore.

    The command exits with 6 and changes nothing if a group cannot be restored. With --wait, it
    exits with 11 if the rollout of a group fails.

    \b
    Examples:
      stead rollout restore --at 14:05 --dry-run
      stead rollout restore web.default --at 2h --wait 600
      stead rollout restore --undo
    """
    if at is None and not options["undo"]:
        if groups or any(options.values()):
            raise UsageError(
                "rollout restore",
                "needs --at or --undo",
                next="stead rollout restore --at 2h --dry-run",
            )
        show_restore(send(root, GetRestore(wait_s=wait_s or 0)), as_json=as_json)
        return
    if at is not None and options["undo"]:
        raise UsageError("rollout restore", "accepts --at or --undo, not both")
    policy_options = {key: options[key] for key in ("max_unavailable", "min_healthy_time")}
    selection = PreviewRestore(
        at=at or "",
        groups=",".join(groups),
        excluded_groups=",".join(options["without"]),
        undo=options["undo"],
        ignore_windows=options["now"],
        allow_quarantined=options["despite"],
        policy={key: value for key, value in policy_options.items() if value is not None},
        reveal=options["reveal"],
    )
    preview = send(root, selection)
    _show_preview(preview, dry_run=options["dry_run"], as_json=as_json)
    if options["dry_run"]:
        return
    if (preview.changes or preview.replaces) and not options["yes"]:
        confirm(preview)
    # The preview's absolute time and digest ensure that exactly the previewed changes are made.
    request = StartRestore(
        at=preview.at,
        digest=preview.digest,
        groups=selection.groups,
        excluded_groups=selection.excluded_groups,
        undo=selection.undo,
        ignore_windows=selection.ignore_windows,
        allow_quarantined=selection.allow_quarantined,
        policy=selection.policy,
        operator_reason=options["message"] or "",
        wait_s=wait_s or 0,
    )
    try:
        show_restore(send(root, request), as_json=as_json)
    except KeyboardInterrupt:
        say(
            "if the restore has started, it continues in the background; to check: "
            "stead rollout restore"
        )
        raise


def _show_preview(preview: RestoreDifference, *, dry_run: bool, as_json: bool) -> None:
    """Print the planned changes, and raise ConflictError if the restore cannot start.

    A dry run with JSON output exits instead, since the JSON already describes the obstacle.
    """
    if dry_run and as_json:
        show_json(preview)
        sys.exit(ConflictError.exit_code if preview.obstacle else 0)
    if dry_run:
        show_lines(describe_changes(preview))
    else:
        for line in describe_changes(preview):
            say(line)
    if obstacle := preview.obstacle:
        raise ConflictError(obstacle.subject, obstacle.cause, next=obstacle.next)


def confirm(preview: RestoreDifference) -> None:
    if sys.stdin is None or not sys.stdin.isatty():
        raise ConflictError(
            "the restore",
            "requires confirmation, but standard input is not a terminal",
            next="run the command again with --yes",
        )
    noun = "group" if preview.changes == 1 else "groups"
    if not questions.confirm(f"restore {preview.changes} {noun}?"):
        raise ConflictError("the restore", "was not confirmed, and nothing was changed")


def describe_changes(preview: RestoreDifference) -> Iterator[str]:
    """Yield lines that describe the changes from the current state to the restored state."""
    if preview.undo:
        yield f"changes to undo the restore to {preview.at}:"
    else:
        yield f"changes to restore to {preview.at} (UTC, {preview.ago} ago):"
    for row in preview.groups:
        if row.action == "unchanged" and not row.notes:
            continue
        heading = f"{row.group}: {row.action}"
        if row.stage:
            noun = "host" if row.hosts == 1 else "hosts"
            heading += f" on {row.hosts} {noun}, stage {row.stage}"
        if row.reason:
            heading += f": {row.reason}"
        yield heading
        # In each difference, `now` is the current value and `then` the value to be restored.
        release, routes = row.release, row.routes
        if release.then not in (None, release.now):
            yield f"  release  {release.now or 'mixed releases'} → {release.then}"
        yield from (
            f"  config   {setting.key}: {format_config_value(setting.now)} → "
            f"{format_config_value(setting.then)}"
            for setting in row.config
        )
        if routes.now != routes.then:
            current_routes = ", ".join(routes.now) or "none"
            restored_routes = ", ".join(routes.then) or "none"
            yield f"  routes   {current_routes} → {restored_routes}"
        yield from (f"  note     {note}" for note in row.notes)
    unchanged = [row.group for row in preview.groups if row.action == "unchanged" and not row.notes]
    if unchanged:
        yield f"unchanged: {', '.join(unchanged)}"
    if preview.replaces:
        yield f"this replaces the {preview.replaces}, which is in progress"
    if preview.changes:
        yield NOT_RESTORED


def show_restore(status: RestoreStatus, *, as_json: bool) -> None:
    if as_json:
        show_json(status)
        return
    show_rows(status.groups, COLUMNS, as_json=False, empty_message="nothing to change")
    if status.groups:
        operation = "undo of the restore" if status.undo else "restore"
        summary = f"{operation} to {status.at}, by {status.by}: {status.result}"
        if status.next:
            summary += f"; {status.next}"
        say(summary)
