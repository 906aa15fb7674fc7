"""Plan a restore of one or several services, which the hosts carry out as one change.

Each service is a *part* of the restore. A replicated part, or else one that the others bind, is the
*lead*, whose host decides the outcome for all of them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from stead.plan.lines import PlanLine
from steadlib.errors import ConflictError, NotFoundError
from supervisor.base import clock
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.project_history import Entry, list_states
from supervisor.fleet.core.status_types import FleetRevision
from supervisor.fleet.data.messages import RestoreService
from supervisor.model.backups.moments import describe_moment
from supervisor.model.backups.tasks import RestorePoint
from supervisor.model.lifecycle.order import start_order
from supervisor.model.spec.spec import Topology

LAST_FAILED: Final = "failed"
BEFORE_REVISION_S: Final = 0.001


class RestorePart(Struct, frozen=True, kw_only=True):
    """A request with the member ID of its host, and the data that its dry run has chosen."""

    host: str
    request: RestoreService
    subject: str
    point: RestorePoint


class RestorePlan(Struct, frozen=True, kw_only=True):
    lead: RestorePart
    followers: tuple[RestorePart, ...]
    lines: tuple[PlanLine, ...]
    former_revision: int = 0  # The revision that runs now, if the restore returns to another one.


def plan_restore(parts: Sequence[RestorePart], declaration: Declaration) -> RestorePlan:
    by_name = {part.request.service: part for part in parts}
    specs = {name: declaration.services[name].parse() for name in by_name}
    # Only the lead's own host can tell that it has lost its group's lease.
    names = sorted(start_order(specs), key=lambda name: specs[name].topology is not Topology.LEADER)
    lead, *followers = (by_name[name] for name in names)
    lines = [
        PlanLine("restore", part.subject, describe_part(part), is_removal=True)
        for part in (lead, *followers)
    ]
    clients = sorted(set[str]().union(*map(declaration.list_clients, names)))
    if clients and lead.request.job_wait_s:
        reason = "after their running work, and then run their release hooks again"
        lines.append(PlanLine("pause", ", ".join(clients), reason))
    elif clients:
        reason = "in their running work, and run their release hooks again"
        lines.append(PlanLine("interrupt", ", ".join(clients), reason))
    return RestorePlan(lead=lead, followers=tuple(followers), lines=tuple(lines))


def describe_part(part: RestorePart) -> str:
    text = f"replace its data with {part.point.describe()}"
    if _ends_with_log(part.request, part.point):
        text += (
            " or later, up to where the log ends when loading begins; any writes that are "
            "acknowledged after that, until the service stops, are left out"
        )
    if part.point.undo_id:
        return f"{text}; a further restore can undo this"
    return f"{text}; this gets no undo ID"


def describe_result(part: RestorePart, point: RestorePoint) -> str:
    text = f"restored {part.request.service} from {point.describe()}"
    if _ends_with_log(part.request, point):
        text += (
            f"; any writes that were acknowledged after {describe_moment(point.at)} are left out"
        )
    return text


def _ends_with_log(request: RestoreService, point: RestorePoint) -> bool:
    """Return whether the log's end is the cut-off. A live server takes writes during the replay."""
    return request.is_latest and point.is_from_log


def format_undo_command(points: Mapping[str, RestorePoint]) -> str:
    """Return the command that undoes a restore for all services that allow it, or else ""."""
    undo_ids = {name: point.undo_id for name, point in points.items() if point.undo_id}
    if not undo_ids:
        return ""
    options = " ".join(f"--service {name}" for name in undo_ids)
    (undo_id,) = set(undo_ids.values())
    return f"stead restore {options} {undo_id}"


def find_deployment(history: Sequence[FleetRevision], name: str) -> FleetRevision:
    """Return the revision that `--before-release` names, or the first attempt at its releases."""
    matches = [
        index
        for index, item in enumerate(history)
        if str(item.revision) == name or (name == LAST_FAILED and item.has_failed)
    ]
    if not matches:
        subject = "a failed revision" if name == LAST_FAILED else f"revision {name}"
        raise NotFoundError(subject, "is not recorded", next="stead fleet releases")
    index = matches[-1]
    releases = history[index].releases
    while index and history[index - 1].has_failed and history[index - 1].releases == releases:
        index -= 1  # That attempt may have migrated the data already.
    return history[index]


def get_moment_before(revision: FleetRevision) -> float:
    return revision.at - BEFORE_REVISION_S


def find_revision_at(history: Sequence[FleetRevision], moment: float) -> FleetRevision:
    """Return the last good revision that was published until a moment."""
    for revision in reversed(history):
        if revision.at <= moment and not revision.has_failed:
            return revision
    raise ConflictError(
        "the fleet",
        f"has no record of what ran at {clock.format_timestamp(moment)}",
        next="apply the commit of that time, and then restore only the data with --at",
    )


def find_project_deployment(history: Sequence[Entry], name: str) -> tuple[Entry, Entry]:
    """Return the first attempt at a project's deployment, and the state before it.

    `history` begins with the oldest entry, and `name` is the value of `--before-release`.
    """
    matches = [
        index
        for index, entry in enumerate(history)
        if name == (LAST_FAILED if entry.has_failed else str(entry.number))
    ]
    subject = "a failed deployment" if name == LAST_FAILED else f"release {name}"
    if not matches or not history[matches[-1]].at:
        raise NotFoundError(subject, "is not a recorded deployment", next="stead releases")
    index = matches[-1]
    release = history[index].release
    while index and history[index - 1].has_failed and history[index - 1].release == release:
        index -= 1  # That attempt may have migrated the data already.
    if not (earlier := list_states(history[:index])):
        raise NotFoundError(subject, "has no earlier state in the history", next="stead releases")
    return history[index], earlier[-1]
