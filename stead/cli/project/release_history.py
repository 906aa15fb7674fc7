"""Carry out `stead releases` and `stead rollback` with the history that a project's ring has."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from hart.ident import Ident
from stead.clones import get_deployer_name
from stead.files.project_directory import find_project
from steadlib.cli.console import show_outcome, show_rows, warn
from steadlib.limits import FLEET_WAIT_S
from supervisor.base import clock
from supervisor.fleet.core.project_history import Entry
from supervisor.fleet.project_messages import GetProjectHistory, RollBackProject
lazy from stead.apply.final_checks import require_verdict
lazy from stead.apply.revision_wait import await_revision
lazy from stead.cli.project import connecting


class ReleaseRow(Struct, kw_only=True):
    number: int | None  # A failed deployment has no number.
    at: str
    by: str
    command: str
    commit: str
    release: str
    changed: str
    failed_after: list[ReleaseRow] = []  # The deployments that have failed in this state.


def format_short_release(release: str) -> str:
    ident = Ident.parse(release)
    return f"{ident.version}/{ident.release}"


def build_rows(entries: Sequence[Entry], *, nests_failures: bool) -> list[ReleaseRow]:
    """Return a row for each entry. Scripts rely on the first row being the current state."""
    rows: list[ReleaseRow] = []
    failures: list[ReleaseRow] = []
    for entry in entries:
        row = ReleaseRow(
            number=None,
            at=clock.format_timestamp(entry.at) if entry.at else "",
            by=entry.by,
            command=entry.command.value or "found on the hosts",
            commit=entry.commit,
            release=format_short_release(entry.release),
            changed="failed",
        )
        if not entry.has_failed:
            row.number, row.changed = entry.number, entry.describe_change()
            row.failed_after, failures = failures, []
        (failures if nests_failures and entry.has_failed else rows).append(row)
    return rows


def run_releases(environment: str, *, as_json: bool) -> None:
    checkout = find_project(environment, local_command="stead rollout history GROUP")
    with connecting.open_project(checkout) as opened:
        history = opened.ring.send(GetProjectHistory())
    project = checkout.project
    if history.is_changing:
        warn(f"the last change is still in progress; next: {project.format_command('status')}")
    show_rows(
        build_rows(history.entries, nests_failures=as_json),
        ("number", "at", "by", "command", "commit", "release", "changed"),
        as_json=as_json,
        empty_message=f"the history begins with the next {project.format_command('up')}",
    )


def run_rollback(environment: str, number: int | None, *, as_json: bool) -> None:
    checkout = find_project(environment, local_command="stead rollout rollback GROUP")
    with connecting.open_project(checkout) as opened:
        request = RollBackProject(
            expected_revision=opened.state.fleet.revision,
            author=get_deployer_name(checkout.path),
            number=number,
        )
        result = opened.ring.send(request)
        since = opened.state.facts.now
        await_revision(opened.ring, result.revision, FLEET_WAIT_S, since=since, is_rollback=True)
        require_verdict(opened.ring, result.revision, FLEET_WAIT_S)
    text = f"{checkout.project.service} is running {format_short_release(result.release)}"
    if result.commit:
        text += f" (commit {result.commit})"
    if result.changed:
        text += f"; reverted: {', '.join(result.changed)}"
    show_outcome({"release": result.release, "changed": result.changed}, text, as_json=as_json)
