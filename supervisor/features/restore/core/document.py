"""The `ring/restore` document, which stores the ring's last restore and its progress.

A restore returns service groups to the releases and configurations that they ran at an earlier
time. A document is a record that all hosts share.
- A restore has one step per group, and the steps are arranged in stages. A stage starts when all
  earlier stages are done. No step starts after a failure.
- Each step's rollout ID is chosen in advance. Any host can therefore continue the restore, and two
  hosts that start the same step write the same rollout.
- A step does not start if an operator or a channel update has changed its group since the preview.
- A step does not start long after it became due, which could happen when a host returns with a
  stale document.
- The stored key `before` records what the groups ran before the restore, so that it can be undone.
  An undo keeps this value instead of recording its own, so repeating the undo changes nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct, field

from steadlib.errors import FormatError, InputError
from steadlib.fields import Fields
from steadlib.limits import GROUP_AUTHOR_MAX, GROUP_REASON_MAX, RING_CONFIG_MAX, ROLLOUT_ID_MAX
from steadlib.wire import decode_map, encode
from supervisor.base.text import coerce_timestamp, one_line, shorten_line
from supervisor.cluster.rollout.core.document import Result, Rollout
from supervisor.cluster.rollout.core.target import RolloutTarget, encode_hashes
from supervisor.gossip.messages import Record
from supervisor.model.spec.spec import ServiceGroup

STEP_REASON_MAX: Final = 300  # The maximum size of a step's reason, in bytes.
RESTORE_KEY: Final = "ring/restore"
# The author of the rollouts that bring individual members in line with their group.
FOLLOW_UP_AUTHOR: Final = "stead"


class StepState(StrEnum):
    WAITING = "not begun"
    RUNNING = "under way"
    DONE = "done"
    FAILED = "failed"


FINISHED_STATES: Final = frozenset({StepState.DONE, StepState.FAILED})


class RestoreStep(Struct, frozen=True, kw_only=True):
    """The part of a restore that changes one group.

    The configuration version in `target` refers to the group's history. `rollout_id` is the ID of
    the step's rollout, or empty if the configuration is applied immediately. `previewed_rollout_id`
    and `previewed_version` are the group's rollout ID and newest configuration version at the time
    of the preview. `reason` explains the step's state.
    """

    group: ServiceGroup
    stage: int
    target: RolloutTarget
    rollout_id: str
    previewed_rollout_id: str = ""
    previewed_version: int = 0
    state: StepState = StepState.WAITING
    reason: str = ""


class Restore(Struct, frozen=True, kw_only=True):
    """A restore of service groups to a point in time.

    Attributes:
        target_time: The Unix time to which the groups are restored.
        previous_states: What each group ran before the restore.
        is_undo: Whether this restore reverses the previous one.
        by: The operator who started the restore.
        reason: The operator's reason.
        started_at: The Unix time at which the restore started.
        policy: The options for all of the restore's rollouts.
        urgent: Whether to proceed during a freeze or outside the update windows.
        ignore_quarantine: Whether to allow releases that are quarantined after a failed rollout.
    """

    id: str
    target_time: float
    steps: tuple[RestoreStep, ...]
    previous_states: Mapping[ServiceGroup, RolloutTarget] = field(default_factory=dict)
    is_undo: bool = False
    by: str = ""
    reason: str = ""
    started_at: float = 0.0
    policy: Mapping[str, object] = field(default_factory=dict)
    urgent: bool = False
    ignore_quarantine: bool = False

    @property
    def has_failed(self) -> bool:
        return any(step.state is StepState.FAILED for step in self.steps)

    @property
    def is_open(self) -> bool:
        return any(step.state is StepState.RUNNING for step in self.steps) or bool(self.due_steps)

    @property
    def result(self) -> str:
        if self.is_open:
            return "under way"
        return "stopped" if self.has_failed else "done"

    @property
    def due_steps(self) -> list[RestoreStep]:
        """The steps that should start now."""
        if self.has_failed:
            return []
        unfinished = [step for step in self.steps if step.state is not StepState.DONE]
        stage = min((step.stage for step in unfinished), default=0)
        return [
            step for step in unfinished if step.stage == stage and step.state is StepState.WAITING
        ]

    def body(self) -> bytes:
        """Encode the restore."""
        steps = [
            {
                "group": str(step.group),
                "stage": step.stage,
                "target": step.target.to_wire(),
                **encode_hashes(target=step.target),
                "rollout": step.rollout_id,
                "over": step.previewed_rollout_id,
                "expect": step.previewed_version,
                "state": str(step.state),
                "because": shorten_line(step.reason, STEP_REASON_MAX),
            }
            for step in self.steps
        ]
        return encode(
            {
                "id": self.id,
                "moment": self.target_time,
                "steps": steps,
                "before": {
                    str(group): state.to_wire() for group, state in self.previous_states.items()
                },
                "undo": self.is_undo,
                "by": one_line(self.by, GROUP_AUTHOR_MAX),
                "why": shorten_line(self.reason, GROUP_REASON_MAX),
                "at": self.started_at,
                "policy": dict(self.policy),
                "urgent": self.urgent,
                "despite": self.ignore_quarantine,
            }
        )


def parse_restore(record: Record | None) -> Restore | None:
    """Parse a restore record, returning None if it is missing or unreadable."""
    if record is None or record.body is None:
        return None
    try:
        fields = Fields(
            decode_map(record.body, subject=RESTORE_KEY, limit=RING_CONFIG_MAX), RESTORE_KEY
        )
        if not isinstance(steps := fields.table.get("steps"), list):
            raise FormatError(RESTORE_KEY, "has no steps")
        before = fields.subtable("before").table
        return Restore(
            id=fields.text("id", most=ROLLOUT_ID_MAX),
            target_time=coerce_timestamp(fields.table.get("moment")),
            steps=tuple(_parse_step(Fields(step_data, RESTORE_KEY)) for step_data in steps),
            previous_states={
                ServiceGroup.parse(str(name)): RolloutTarget.from_wire(state, RESTORE_KEY)
                for name, state in before.items()
            },
            is_undo=fields.flag("undo"),
            by=one_line(fields.text("by"), GROUP_AUTHOR_MAX),
            reason=shorten_line(fields.text("why"), GROUP_REASON_MAX),
            started_at=coerce_timestamp(fields.table.get("at")),
            policy=fields.subtable("policy").table,
            urgent=fields.flag("urgent"),
            ignore_quarantine=fields.flag("despite"),
        )
    except InputError:
        return None


def _parse_step(fields: Fields) -> RestoreStep:
    return RestoreStep(
        group=ServiceGroup.parse(fields.text("group")),
        stage=fields.integer("stage"),
        target=RolloutTarget.from_wire(
            fields.table.get("target"), RESTORE_KEY, fields.table.get("target_hash")
        ),
        rollout_id=fields.text("rollout", most=ROLLOUT_ID_MAX),
        previewed_rollout_id=fields.text("over", most=ROLLOUT_ID_MAX),
        previewed_version=fields.integer("expect"),
        state=fields.choice("state", StepState),
        reason=shorten_line(fields.text("because"), STEP_REASON_MAX),
    )


def derive_step_state(
    step: RestoreStep, revisions: Sequence[Rollout]
) -> tuple[StepState, Rollout | None]:
    """Derive a step's state from its group's rollout revisions.

    Return the state and the revision that determined it.
    """
    step_revisions = [revision for revision in revisions if revision.id == step.rollout_id]
    if not step_revisions:
        return StepState.WAITING, None
    last = max(step_revisions, key=lambda revision: revision.revision_id)
    newest = max(revisions, key=lambda revision: revision.revision_id)
    if not last.open:
        state = StepState.DONE if last.result is Result.DONE else StepState.FAILED
        return state, last
    if newest.id == last.id:
        return StepState.RUNNING, last
    # If a later revision of the previous rollout has overwritten the step's rollout, the step has
    # to start again. If any other rollout has replaced it, the step has failed.
    was_overwritten = step.previewed_rollout_id != step.rollout_id and any(
        revision.id == step.previewed_rollout_id and revision.revision_id > last.revision_id
        for revision in revisions
    )
    return (StepState.WAITING, None) if was_overwritten else (StepState.FAILED, newest)


def find_intervening_rollout(step: RestoreStep, revisions: Sequence[Rollout]) -> Rollout | None:
    """Return another rollout that was proposed after the preview, if there is one."""
    previewed_revision_id = max(
        (
            revision.revision_id
            for revision in revisions
            if revision.id == step.previewed_rollout_id
        ),
        default=None,
    )
    for revision in revisions:
        is_later = previewed_revision_id is None or revision.revision_id > previewed_revision_id
        if is_later and revision.id != step.rollout_id and revision.author != FOLLOW_UP_AUTHOR:
            return revision
    return None
