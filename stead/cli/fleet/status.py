"""The `stead fleet status` and `stead fleet releases` commands."""

from __future__ import annotations

from collections.abc import Sequence

import click

from stead.apply.external_status_checks import check_status
from stead.apply.ring import Ring
from steadlib.cli import declare
from steadlib.cli.console import (
    get_output_width,
    say,
    say_wrapped,
    show_json,
    show_rows,
)
from steadlib.cli.options import json_option, root_option
from steadlib.cli.problems import show_problem
from steadlib.errors import EXIT_DIFFERS, NotFoundError
from steadlib.listing import summarize_names
from steadlib.messages import to_plain
from supervisor.base import clock
from supervisor.client.sending import choose_client, send
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.messages import (
    FleetRevision,
    FleetStatus,
    GetFleet,
    GetFleetStatus,
)
from supervisor.health.core.problem_summaries import needs_attention
from supervisor.model.backups.backup_state import HOST_PLACE, describe_age

COLUMNS = ("group", "declared", "running", "healthy", "release", "leader", "drift")
NARROW_COLUMNS = ("group", "healthy", "release", "leader", "drift")
FULL_TABLE_WIDTH = 100  # With all columns, a typical release and leader need this many characters.
PROBLEMS_SHOWN = 4  # With their symptoms and remedies, these fill most of a screen.
UNLISTED_KEYS = ("problems", "entrances", "unverified_updates")
HISTORY_COLUMNS = ("revision", "at", "by", "commit", "summary")


def build_history_row(revision: FleetRevision, *, as_json: bool) -> dict[str, object]:
    row: dict[str, object] = {**to_plain(revision), "at": clock.format_timestamp(revision.at)}
    del row["checkout"]
    checkout = revision.checkout
    if checkout is None:
        return {**row, "commit": None, "dirty": False, "deployer": None}
    if as_json:
        return {**row, "commit": checkout.commit, "dirty": checkout.dirty, "deployer": checkout.by}
    return {**row, "commit": str(checkout), "by": revision.author}


def require_history(history: Sequence[FleetRevision]) -> None:
    if not history:
        raise NotFoundError("this ring", "has no fleet file", next="stead apply fleet.toml")


@declare.command("fleet releases", "List the latest revisions of the fleet", scope="ring")
@root_option
@json_option
def releases(root: str | None, *, as_json: bool) -> None:
    """List the fleet's last 20 revisions with their commits, starting with the current one.

    Pass a revision's number to `stead rollback` to return to it. Beside fleet.toml, you can also
    run this command as `stead releases`.
    """
    history = send(root, GetFleet()).history
    require_history(history)
    rows = [build_history_row(revision, as_json=as_json) for revision in reversed(history)]
    for row in rows:
        row["result"] = "failed" if row["has_failed"] else "applied"
    columns = ("revision", "at", "by", "commit", "result", "summary")
    show_rows(rows, columns, as_json=as_json, empty_message="")


@declare.command(
    "fleet status",
    "Compare the service groups with the fleet file",
    scope="ring",
    synonyms="list ls show drift",
)
@click.option(
    "--check",
    is_flag=True,
    help="Test everything now, also from outside, and exit with 12 unless all is well.",
)
@click.option("--history", is_flag=True, help="List the latest revisions of the file instead.")
@root_option
@json_option
def status(root: str | None, *, check: bool, history: bool, as_json: bool) -> int:
    """Show what is wrong, and then each group's hosts, release, leader and drift.

    Each problem is printed with its hosts, its symptoms and the next command.

    The comparison is with the file that was last applied. To compare with your copy of the file,
    run `stead apply fleet.toml --dry-run`.

    Example:  stead fleet status --check
    """
    if check and not history:
        reply = check_status(Ring(choose_client(root)))
    else:
        reply = send(root, GetFleetStatus())
    require_history(reply.history)
    if history:
        rows = [build_history_row(revision, as_json=as_json) for revision in reply.history]
        show_rows(rows, HISTORY_COLUMNS, as_json=as_json, empty_message="")
    elif as_json:
        show_json(
            {key: value for key, value in to_plain(reply).items() if key not in UNLISTED_KEYS}
        )
    else:
        show_status(reply)
    return EXIT_DIFFERS if check and any(map(needs_attention, reply.problems)) else 0


def show_status(reply: FleetStatus) -> None:
    """Print the problems, then the groups, and then what has happened earlier."""
    for problem in reply.problems[:PROBLEMS_SHOWN]:
        show_problem(problem.level, problem.text, problem.symptoms, problem.next_step)
    if hidden := reply.problems[PROBLEMS_SHOWN:]:
        say(f"and {len(hidden)} more; see the drift below, and stead incident list")
    is_drift_explained = not hidden
    show_groups(reply, is_drift_explained=is_drift_explained)
    for line in () if is_drift_explained else reply.drift:
        say_wrapped(line)
    if reply.undeclared:
        say_wrapped(f"running, but not in the file: {summarize_names(reply.undeclared)}")
    for item in reply.data:
        if item.has_data and not item.problem:
            say_wrapped(f"{item.service}: {describe_backups(item, clock.wall())}")
    latest = max(reply.history, key=lambda row: row.revision)
    source = f", from commit {latest.checkout}" if latest.checkout else ""
    applied_at = clock.format_timestamp(latest.at)
    say_wrapped(f"revision {latest.revision} by {latest.author} at {applied_at}{source}")
    for group in reply.groups:
        if group.held_back:
            say_wrapped(f"{group.group}: {group.held_back}")


def show_groups(reply: FleetStatus, *, is_drift_explained: bool) -> None:
    """Print the table. A program always gets all columns, but a person reads no drift twice."""
    rows = [
        {**to_plain(row), "release": ", ".join(row.releases), "drift": "; ".join(row.drift)}
        for row in reply.groups
    ]
    columns: Sequence[str] = COLUMNS
    width = get_output_width()
    if width is not None and width < FULL_TABLE_WIDTH:
        columns = NARROW_COLUMNS
        rows = [row | {"healthy": f"{row['healthy']} of {row['declared']}"} for row in rows]
    if width is not None and (is_drift_explained or not any(row["drift"] for row in rows)):
        columns = [column for column in columns if column != "drift"]
    show_rows(rows, columns, as_json=False, empty_message="the file declares no services")


def describe_backups(status: DataStatus, now_s: float) -> str:
    if not status.saved:
        return "its first backup is pending" if status.backup_host else "its data has no backup"
    tested = describe_age(status.tested, now_s) if status.tested else "never"
    place = " on its own host" if status.place == HOST_PLACE else ""
    return f"backed up {describe_age(status.saved, now_s)}{place}; last restore test: {tested}"
