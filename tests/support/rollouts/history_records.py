"""Factories for the rollouts and records that make up a service group's deployment history."""

from __future__ import annotations

from dataclasses import replace

from hart.ident import Ident
from supervisor.cluster.rollout.core.document import Result, Rollout
from supervisor.cluster.rollout.core.steps import RevisionId
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.model.spec.spec import ServiceGroup

GROUP = ServiceGroup("web", "default")


def make_target(number: int, config: int = 0) -> RolloutTarget:
    """Return the rollout target for a release number and a configuration version."""
    return RolloutTarget(Ident.parse(f"t/web/1.0/{20260101000000 + number}"), config)


def make_rollout_revisions(
    number: int, result: Result = Result.DONE, config: int = 0
) -> list[Rollout]:
    """Return the open and finished revisions of the rollout to release `number`.

    The rollout starts at `100 * number` seconds and takes 10 seconds.
    """
    started = Rollout(
        group=GROUP,
        id=f"r{number}",
        target=make_target(number, config),
        base=make_target(number - 1),
        roster=(),
        proposed_at=100.0 * number,
    )
    ended = replace(
        started,
        revision_id=RevisionId(2 * number, b""),
        result=result,
        ended_at=started.proposed_at + 10,
    )
    return [replace(started, revision_id=RevisionId(2 * number - 1, b"")), ended]


def make_history_record(body: bytes) -> Record:
    return Record("ring/history/web.default", RecordVersion(1, 0), b"", b"", body)
