"""The steps that a member goes through in a rollout, and the report it publishes.

A rollout moves each member from the base (the last good state) to the target. A member's update is
called its turn. The report is a ring record with this key and these fields:
    member/<id>/change/<service.group>
        {mark, change, attempt, step, at, serving, failed, because, began, inherited, bad,
         initialized, never_served, base_failing, proving, traffic}

Some keys keep older words: "mark" is the revision ID, "change" the rollout ID, "at" the running
state, "because" the reason, "bad" a failure from an earlier rollout, and "proving" is true during
the health-check period. A revision is one version of the shared document that describes the
rollout.

Only the member itself writes its report. It stores the report on disk before publishing it or
acting on it. Readers may therefore see a stale report, but never one that is ahead of the member.

    preparing → prepared → switching → done         The update succeeds.
    switching → failing → failed                    The member fails and reverts immediately.
    prepared → unchanged                            A rollback begins before the member's turn.
    done, sick, unchanged → reverting → reverted    A member not on the base rolls back.
    left                                            The service was unloaded and takes no part.
"""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple

from msgspec import Struct

from hart.ident import Ident
from steadlib.errors import FormatError
from steadlib.limits import RING_FACT_MAX, ROLLOUT_ID_MAX, ROLLOUT_REASON_MAX
from steadlib.wire import decode_map, encode
from supervisor.base.text import coerce_timestamp, one_line
from supervisor.cluster.rollout.core.target import ANY_STATE, RolloutTarget
from supervisor.model.spec.update_policy import DEFAULT_POLICY, Policy
from supervisor.model.traffic.tally import Tally


class RevisionId(NamedTuple):
    """The ID of a revision of the rollout document.

    IDs sort in the same order as the ring's records, so all members agree on the order.
    """

    revision: int
    digest: bytes  # The record's 16-byte content hash.

    def __str__(self) -> str:
        return f"{self.revision}-{self.digest.hex()[:8]}"


NO_REVISION_ID = RevisionId(0, b"")


class RolloutStep(StrEnum):
    """The progress of one member in a rollout."""

    # The member has acknowledged the revision and still serves the old state.
    PREPARING = "preparing"
    PREPARED = "prepared"  # Everything that the target needs is on this host.
    # The member is draining, switching, starting or in its health-check period.
    SWITCHING = "switching"
    DONE = "done"
    FAILING = "failing"  # The update failed and the member is reverting.
    FAILED = "failed"  # The member has reverted after a failure, or could not prepare the target.
    FAILED_AFTERWARDS = "sick"  # The member failed after completing its update.
    # A rollback began before the member's turn, so it will not be updated.
    NOT_STARTED = "unchanged"
    REVERTING = "reverting"
    REVERTED = "reverted"
    WITHDRAWN = "left"


# The steps in which the rollout may make the member unavailable.
ACTIVE_STEPS = frozenset({RolloutStep.SWITCHING, RolloutStep.FAILING, RolloutStep.REVERTING})
# The steps in which the member knows about a rollback.
ROLLBACK_STEPS = frozenset({RolloutStep.NOT_STARTED, RolloutStep.REVERTING, RolloutStep.REVERTED})
# The steps in which the member moves no further forward in this rollout.
AT_REST_STEPS = frozenset(
    {
        RolloutStep.DONE,
        RolloutStep.FAILED_AFTERWARDS,
        RolloutStep.NOT_STARTED,
        RolloutStep.REVERTED,
        RolloutStep.FAILED,
        RolloutStep.WITHDRAWN,
    }
)
# The steps in which a member has nothing left to roll back, provided that it runs the base.
SETTLED_STEPS = frozenset({RolloutStep.NOT_STARTED, RolloutStep.REVERTED, RolloutStep.FAILED})


class RunningState(StrEnum):
    """The state that a member's service runs, relative to the rollout."""

    BASE = "base"
    TARGET = "target"
    OTHER = "other"


class MemberReport(Struct, frozen=True, kw_only=True):
    """A member's report on its progress in a rollout.

    - `revision_id` identifies the revision that the member has acknowledged.
    - `running_state` is the state that the service runs, and `reason` explains the current step.
    - `failed` stays set for the rest of the attempt once anything has failed on this host.
    - `is_failure_inherited` means that the failure came from a rollout that this one replaced.
    - `earlier_failure` holds a release from a replaced rollout that failed on this host, and the
      reason. The current rollout does not include that release.
    - `initialized` means that the target's init and release hooks have succeeded during the
      member's turn, and that its process is running.
    - `never_served` means that the service had never been healthy on this host before the rollout
      reached it.
    - `fails_with_base` means that the service was already failing when the rollout reached it.
    """

    revision_id: RevisionId = NO_REVISION_ID
    rollout_id: str = ""
    attempt: int = 0
    step: RolloutStep = RolloutStep.PREPARING
    running_state: RunningState = RunningState.OTHER
    serving: bool = False
    failed: bool = False
    reason: str = ""
    turn_began_at: float = 0.0  # The Unix time at which the member's turn began, or 0.
    is_failure_inherited: bool = False
    earlier_failure: tuple[str, str] | None = None
    initialized: bool = False
    never_served: bool = False
    fails_with_base: bool = False
    in_health_check_period: bool = False  # Whether only the health-check period remains.
    traffic: Tally | None = None  # The responses that this host's reverse proxy has counted.

    @property
    def is_settled(self) -> bool:
        """Whether the member has finished rolling back."""
        return self.step is RolloutStep.WITHDRAWN or (
            self.step in SETTLED_STEPS and self.running_state is RunningState.BASE
        )

    def body(self) -> bytes:
        encoded: dict[str, object] = {
            "mark": [self.revision_id.revision, self.revision_id.digest],
            "change": self.rollout_id,
            "attempt": self.attempt,
            "step": str(self.step),
            "at": str(self.running_state),
            "serving": self.serving,
            "failed": self.failed,
            "because": one_line(self.reason, ROLLOUT_REASON_MAX),
        }
        if self.turn_began_at:
            encoded["began"] = self.turn_began_at
        if self.is_failure_inherited:
            encoded["inherited"] = True
        if self.earlier_failure is not None:
            failed_release, failure = self.earlier_failure
            encoded["bad"] = [failed_release, one_line(failure, ROLLOUT_REASON_MAX)]
        if self.initialized:
            encoded["initialized"] = True
        if self.never_served:
            encoded["never_served"] = True
        if self.fails_with_base:
            encoded["base_failing"] = True
        if self.in_health_check_period:
            encoded["proving"] = True
        if self.traffic is not None:
            encoded["traffic"] = self.traffic.to_wire()
        return encode(encoded)

    @classmethod
    def parse(cls, body: bytes, thing: str) -> MemberReport:
        """Decode a report, or raise FormatError or LimitError if it is invalid."""
        fields = decode_map(body, subject=thing, limit=RING_FACT_MAX)
        revision_id = fields.get("mark")  # This is [revision, digest].
        rollout_id = fields.get("change")
        attempt = fields.get("attempt")
        reason = fields.get("because")
        if not (
            isinstance(revision_id, list)
            and len(revision_id) == 2
            and type(revision_id[0]) is int
            and isinstance(revision_id[1], bytes)
            and len(revision_id[1]) <= 16
        ):
            raise FormatError(thing, "does not refer to a rollout revision")
        if (
            not isinstance(rollout_id, str)
            or len(rollout_id) > ROLLOUT_ID_MAX
            or type(attempt) is not int
            or not isinstance(reason, str)
        ):
            raise FormatError(
                thing, "is not a valid rollout report: its ID, attempt or reason is malformed"
            )
        try:
            step = RolloutStep(str(fields.get("step")))
            running_state = RunningState(str(fields.get("at")))
        except ValueError:
            raise FormatError(thing, "has a step that this supervisor does not support") from None
        return cls(
            revision_id=RevisionId(*revision_id),
            rollout_id=rollout_id,
            attempt=attempt,
            step=step,
            running_state=running_state,
            serving=fields.get("serving") is True,
            failed=fields.get("failed") is True,
            reason=one_line(reason, ROLLOUT_REASON_MAX),
            turn_began_at=coerce_timestamp(fields.get("began")),
            is_failure_inherited=fields.get("inherited") is True,
            earlier_failure=_parse_failed_release(fields.get("bad")),
            initialized=fields.get("initialized") is True,
            never_served=fields.get("never_served") is True,
            fails_with_base=fields.get("base_failing") is True,
            traffic=Tally.from_wire(fields.get("traffic")),
            in_health_check_period=fields.get("proving") is True,
        )


def _parse_failed_release(value: object) -> tuple[str, str] | None:
    """Parse a failed release and its reason, or return None if they are invalid."""
    match value:
        case [str(release), str(reason)]:
            try:
                return str(Ident.parse_full(release)), one_line(reason, ROLLOUT_REASON_MAX)
            except FormatError:
                return None
        case _:
            return None


class LocalState(Struct, frozen=True, kw_only=True):
    """A member's persistent rollout state.

    It holds the report and everything needed to finish a step without the document that started it.
    """

    report: MemberReport = MemberReport()
    target: RolloutTarget = ANY_STATE
    base: RolloutTarget = ANY_STATE
    policy: Policy = DEFAULT_POLICY  # The policy under which the step began.
    # The generation (supervisor start count) since which the member had been in the ring without
    # interruption, recorded when it acknowledged the revision. It may have left the ring since.
    membership_epoch: int = 0

    def classify(self, running: RolloutTarget) -> RunningState:
        """Classify the state that the member runs. A state that matches both counts as the base."""
        if self.base.matches(running):
            return RunningState.BASE
        return RunningState.TARGET if self.target.matches(running) else RunningState.OTHER
