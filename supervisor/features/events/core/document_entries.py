"""Convert rollouts, configuration versions and declarations into event history entries."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from steadlib.limits import FACT_REASON_MAX
from supervisor.base.text import shorten_line
from supervisor.cluster.rollout.core.document import Mode, Rollout, is_default_reason
from supervisor.cluster.rollout.core.progress import View
from supervisor.cluster.rollout.core.status import assess_rollout
from supervisor.fleet.messages import FleetRevision
from supervisor.health.summaries.groups_overview import shorten_release
from supervisor.model.groups.config import ConfigDocument
from supervisor.model.messages.deploy import RolloutState
from supervisor.model.timeline.core.entry import Entry, EntryCode, EntryKind


def build_rollout_entries(rollout: Rollout) -> Iterator[Entry]:
    """Yield an entry for the start of a rollout, and one for its result if it has finished."""
    group = str(rollout.group)
    kind = str(EntryKind.ROLLOUT)
    target = shorten_release(str(rollout.target), group)
    entry_id = f"{group} {rollout.id}"
    direction = "back from" if rollout.mode is Mode.UNDO else "to"
    reason = "" if is_default_reason(rollout.proposal_reason) else rollout.proposal_reason
    yield Entry(
        at=rollout.proposed_at,
        kind=kind,
        group=group,
        text=with_reason(f"{direction} {target} began", reason),
        by=rollout.author,
        id=entry_id,
        rollout=rollout.id,
    )
    if not rollout.open:
        # A finished rollout is assessed from its document alone, without member progress.
        result_reason = assess_rollout(rollout, View(), stalled_s=0.0).reason
        text = with_reason(f"{direction} {target}: {rollout.result}", result_reason)
        end_id = f"{entry_id} {rollout.attempt} {rollout.result}"
        code = (
            EntryCode.PROBLEM
            if str(rollout.result) in (RolloutState.ROLLED_BACK, RolloutState.ABORTED)
            else EntryCode.INFO
        )
        yield Entry(
            at=rollout.ended_at or rollout.proposed_at,
            kind=kind,
            code=code,
            group=group,
            text=text,
            id=end_id,
            rollout=rollout.id,
        )


def build_config_entries(group: str, documents: Iterable[ConfigDocument]) -> Iterator[Entry]:
    """Yield an entry for each version of a service group's configuration."""
    for document in documents:
        if document.reverted_version:
            action = "rolls back"
        elif document.uses_rollout:
            action = "stored for a rollout"
        else:
            action = "applied"
        summary = f"version {document.version} {action}"
        entry_id = f"{group} {document.version} {document.applied_at}"
        yield Entry(
            at=document.applied_at,
            kind=str(EntryKind.CONFIGURATION),
            group=group,
            text=with_reason(summary, document.reason),
            by=document.author,
            id=entry_id,
        )


def build_fleet_entries(subject: str, history: Iterable[FleetRevision]) -> Iterator[Entry]:
    for revision in history:
        yield Entry(
            at=revision.at,
            kind=str(EntryKind.CONFIGURATION),
            text=with_reason(f"{subject} revision {revision.revision} published", revision.summary),
            by=revision.by,
            id=f"{subject} {revision.revision} {revision.at}",
        )


def with_reason(text: str, reason: str) -> str:
    return f"{text}: {shorten_line(reason, 2 * FACT_REASON_MAX)}" if reason else text
