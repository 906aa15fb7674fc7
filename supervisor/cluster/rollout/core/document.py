"""The rollout document, stored in the ring as `group/<service.group>/change`.

A rollout updates the members in its `roster` from the `base` state to the `target` state. The
document is a replicated record that any member can write. Its key and some of its stored fields
keep older words: "change" for a rollout, and "why" or "said" for a reason.
- Each group has one document. A command writes the next revision with compare-and-set. A later
  proposal is a new rollout with a new ID.
- All members follow the highest revision. The ring's record ordering breaks ties.
- While a rollout is open, the group's desired state is `base`, the last good state. Afterwards, it
  is the state in which the rollout ended. A member can therefore join at any time and know what to
  start.
- A failed release stays in `quarantine` until an operator clears it or its channel moves to another
  release.
- A failed rollout keeps its target if the base has never been healthy. Its result is stored as
  `rolled back` with the target as the base.
- A rollout that replaces an open one records that rollout's ID. If the new target still includes a
  change that failed in the replaced rollout, members count that failure against the new one too.
- Once a fleet file has changed a group, all of its rollouts have a `mark` (see fleet_mark.py).

See decide.py for which member writes when, model/groups/packed_rollout.py for the encoding of large
groups, and the gossip package for how records are signed and distributed.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, Final

from msgspec import Struct, structs

from hart.ident import Ident
from steadlib.errors import FormatError, InputError
from steadlib.limits import (
    GROUP_AUTHOR_MAX,
    RING_CONFIG_MAX,
    ROLLOUT_ID_MAX,
    ROLLOUT_QUARANTINE_MAX,
    ROLLOUT_REASON_MAX,
    ROLLOUT_REASONS_KEPT,
    ROLLOUT_ROSTER_MAX,
    ROLLOUT_SUPERSEDED_MAX,
    ROLLOUT_UNPACKED_MEMBERS_MAX,
)
from steadlib.messages import to_plain
from steadlib.wire import decode_map, encode
from supervisor.base.text import coerce_timestamp, one_line, shorten_line
from supervisor.cluster.rollout.core.fleet_mark import RESULTS, FleetMark, parse_mark
from supervisor.cluster.rollout.core.steps import (
    NO_REVISION_ID,
    MemberReport,
    RevisionId,
    RolloutStep,
)
from supervisor.cluster.rollout.core.target import RolloutTarget, encode_hashes
from supervisor.gossip.messages import MemberId, Record
from supervisor.gossip.records.records import content_hash
from supervisor.model.groups.packed_rollout import PACKED, pack, unpack
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.spec.update_policy import DEFAULT_POLICY, Policy

HOST_NAME_MAX: Final = 48  # The maximum length of a host name in the document, in bytes.
MEMBER_ID_BYTES: Final = 16
# The reason of a rollout that was started without --message, and its stored form.
DEFAULT_REASON: Final = "stead rollout start"
STORED_DEFAULT_REASON: Final = "stead deploy start"
# The maximum length in bytes of each reason after the first ROLLOUT_REASONS_KEPT reasons.
SHORT_REASON_MAX: Final = 40
# The member was skipped while unreachable. When it returns, it receives no traffic until it runs
# the desired state.
ABSENT: Final = "absent"
# The member was skipped while reachable. It keeps serving and is updated separately.
SKIPPED: Final = "skipped"
# The outcome of a host that has the service, but was never in the roster.
LEFT_OUT: Final = "left out"
LEFT_OUT_MAX: Final = 64  # The number of such hosts that a document names, in at most 8 KiB.


class Mode(StrEnum):
    """The direction of the rollout."""

    FORWARD = "go"
    PAUSED = "paused"  # No member begins its update.
    BACK = "back"  # An operator cancelled the rollout, so all members return to the base.
    UNDO = "undo"  # Like BACK, but reverts a rollout that had already finished.


ROLLBACK_MODES: Final = frozenset({Mode.BACK, Mode.UNDO})


class Result(StrEnum):
    """The way in which a rollout ended.

    `halted` is not a result, because a halted rollout resumes once it is no longer blocked.
    """

    OPEN = ""
    DONE = "done"
    ROLLED_BACK = "rolled back"
    FAILED = "failed"  # There was no healthy state to return to, so the target stays.
    ABORTED = "aborted"
    SUPERSEDED = "superseded"


class RosterEntry(Struct, frozen=True):
    """A member that takes part in a rollout. `name` is for display only.

    `membership_epoch` is the generation (a counter that increases when a supervisor restarts) since
    which the member had been in the ring continuously, as known to the proposer, or 0 if it had
    never left. A member that has left since then takes no part in the rollout, whether or not the
    others know that it left.
    """

    id: MemberId
    name: str
    membership_epoch: int = 0


class RolloutOutcome(Struct, frozen=True):
    """The result of a rollout for one member."""

    id: MemberId
    name: str
    step: str
    reason: str


class QuarantinedRelease(Struct, frozen=True):
    """A release that is not rolled out automatically again. `quarantined_at` is a Unix time."""

    release: Ident
    reason: str
    quarantined_at: float
    by_restore: bool = False  # Whether the release was replaced by a restore instead of failing.
    by_command: bool = False  # Whether an operator has aborted or undone its rollout.

    @property
    def has_failed(self) -> bool:
        return not self.by_restore and not self.by_command


@dataclass(frozen=True, slots=True, kw_only=True)
class Rollout:
    """One revision of a group's rollout.

    `revision_id` orders it among all revisions, and is meaningless until the revision has been
    written.
    """

    group: ServiceGroup
    id: str
    revision_id: RevisionId = NO_REVISION_ID
    attempt: int = 1  # Members start from the beginning when this number increases.
    target: RolloutTarget
    base: RolloutTarget
    roster: tuple[RosterEntry, ...]  # The members in update order.
    policy: Policy = DEFAULT_POLICY
    mode: Mode = Mode.FORWARD
    urgent: bool = False  # Whether to ignore deployment windows and freezes.
    # Whether the target can start beside the base, so that members may skip their turns.
    is_overlapping: bool = False
    skipped: tuple[RolloutOutcome, ...] = ()
    quarantine: tuple[QuarantinedRelease, ...] = ()
    result: Result = Result.OPEN
    outcomes: tuple[RolloutOutcome, ...] = ()
    left_out: tuple[RolloutOutcome, ...] = ()  # It is stored only if the result is DONE.
    unnamed_count: int = 0  # The number of further such hosts, which did not fit.
    author: str = ""  # The user or program that proposed the rollout.
    proposal_reason: str = ""
    proposed_at: float = 0.0
    ended_at: float = 0.0  # `proposed_at` and `ended_at` are Unix times.
    command_reason: str = ""  # The reason for the last command, including who issued it.
    # The newest release in the group's channel at the time of the proposal. Only a different one
    # starts a new rollout.
    channel_head: Ident | None = None
    # An alarm that fired after the first update began. It counts against the whole rollout.
    alarm_reason: str = ""
    # A summary of the members' steps in the rollout that this one replaced.
    replaced_steps_summary: str = ""
    # The IDs of the open rollouts that this one replaced, newest first.
    replaced_ids: tuple[str, ...] = ()
    base_proven: bool = False  # Whether an earlier rollout of the group has succeeded.
    # Set on closing if no member had been healthy before this rollout.
    base_never_served: bool = False
    # The revision that this one replaced. It is set only in a locked ring, which skips numbers.
    previous_revision: int | None = None
    mark: FleetMark | None = None
    _positions: dict[MemberId, int] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )

    @property
    def open(self) -> bool:
        return self.result is Result.OPEN

    @property
    def forced_rollback_reason(self) -> str:
        """The command or alarm that forces a rollback, regardless of the members' reports.

        The string is empty if this revision forces no rollback.
        """
        if self.mode in ROLLBACK_MODES:
            return self.command_reason or "requested by a user"
        if self.policy.auto_rollback and not self.policy.failure_budget:
            return self.alarm_reason
        return ""

    @property
    def desired(self) -> RolloutTarget:
        """The last good state, which a newly joining member starts with."""
        return self.target if self.result is Result.DONE else self.base

    @property
    def settled_mark(self) -> FleetMark | None:
        """The mark, with the result of this rollout if that has decided the mark's step."""
        mark = self.mark
        if mark is None or self.open:
            return mark
        if mark.state not in RESULTS:
            return mark
        success, failure = RESULTS[mark.state]
        if self.result is Result.DONE:
            return structs.replace(mark, state=success)
        reason = shorten_line(self._describe_failure(), ROLLOUT_REASON_MAX)
        return structs.replace(mark, state=failure, reason=reason)

    def _describe_failure(self) -> str:
        if self.forced_rollback_reason:
            return self.forced_rollback_reason
        failed_steps = (RolloutStep.FAILED, RolloutStep.FAILED_AFTERWARDS)
        explained = [outcome for outcome in self.outcomes if outcome.reason]
        first = min(explained, key=lambda outcome: outcome.step not in failed_steps, default=None)
        if first is None:
            return f"its rollout was {self.result}"
        return f"failed on {first.name}: {first.reason}"

    @property
    def size(self) -> int:
        """The number of members, including those that were skipped."""
        return len(self.roster) + len(self.skipped)

    @property
    def all_outcomes(self) -> tuple[RolloutOutcome, ...]:
        return (*self.outcomes, *self.skipped, *self.left_out)

    def describe_policy(self) -> str:
        exception = "; hosts that can overlap skip their turns" if self.is_overlapping else ""
        return self.policy.describe() + exception

    def position_of(self, member: MemberId) -> int | None:
        if not self._positions:
            self._positions.update(
                (entry.id, position) for position, entry in enumerate(self.roster)
            )
        return self._positions.get(member)

    def find_quarantine_entry(self, release: Ident | None) -> QuarantinedRelease | None:
        return next((entry for entry in self.quarantine if entry.release == release), None)

    @property
    def handled_head(self) -> Ident | None:
        """The channel's head, if the group has had its rollout or has chosen another release.

        A rollout that was aborted only because it had no members left does not count. Neither does
        one that was rolled back without a quarantine, because of a change that it had taken over.
        """
        head = self.channel_head
        has_inherited_failure = self.result is Result.ROLLED_BACK and bool(self.replaced_ids)
        was_not_tried = (
            (self.result is Result.ABORTED or has_inherited_failure)
            and self.mode is Mode.FORWARD
            and self.target.release == head
            and self.find_quarantine_entry(head) is None
        )
        return None if was_not_tried else head

    def with_channel_head(self, head: Ident | None) -> Rollout:
        """Return this rollout with the channel's previous head removed from quarantine.

        A channel's head is its newest release. `head` is the new head, or None if the channel does
        not contain the package. If the head has not moved, the quarantine is unchanged.
        """
        remaining = tuple(
            entry
            for entry in self.quarantine
            if entry.release != self.channel_head or entry.release == head
        )
        if remaining == self.quarantine:
            return self
        return replace(self, quarantine=remaining, channel_head=head or self.desired.release)

    def includes_failed_update(self, failed: RolloutTarget, base: RolloutTarget) -> bool:
        """Return whether the target still contains the change made by a failed target.

        `base` is the member's state before either rollout.
        """
        if failed.release != base.release:
            return self.target.release in (None, failed.release)
        return not failed.has_same_config(base) and not self.target.has_same_config(base)

    def is_same_attempt(self, report: MemberReport) -> bool:
        return (report.rollout_id, report.attempt) == (self.id, self.attempt)

    def body(self) -> bytes:
        """Encode this revision as the body of a ring record."""
        quarantine_rows = [
            [str(entry.release), one_line(entry.reason, ROLLOUT_REASON_MAX), entry.quarantined_at]
            for entry in self.quarantine
        ]
        encoded: dict[str, Any] = {
            "id": self.id,
            "attempt": self.attempt,
            "target": self.target.to_wire(),
            "base": self.base.to_wire(),
            **encode_hashes(target=self.target, base=self.base),
            "roster": [_encode_roster_entry(entry) for entry in self.roster],
            "policy": self.policy.to_wire(),
            "mode": str(self.mode),
        }
        flags = {"urgent": self.urgent, "overlapping": self.is_overlapping}
        encoded |= {key: True for key, is_set in flags.items() if is_set}
        encoded |= {
            "skipped": _encode_outcomes(self.skipped),
            "quarantine": quarantine_rows,
            # FAILED is not stored. `read` recovers it from "base_never_served".
            "result": str(Result.ROLLED_BACK if self.result is Result.FAILED else self.result),
            "outcomes": _encode_outcomes(self.outcomes),
            "by": one_line(self.author, GROUP_AUTHOR_MAX),
            "why": one_line(_encode_reason(self.proposal_reason), ROLLOUT_REASON_MAX),
            "at": self.proposed_at,
            "ended": self.ended_at,
            "said": one_line(self.command_reason, ROLLOUT_REASON_MAX),
        }
        if self.channel_head is not None:
            encoded["head"] = str(self.channel_head)
        if self.alarm_reason:
            encoded["alarm"] = one_line(self.alarm_reason, ROLLOUT_REASON_MAX)
        if self.replaced_steps_summary:
            encoded["overtook"] = one_line(self.replaced_steps_summary, ROLLOUT_REASON_MAX)
        if self.replaced_ids:
            encoded["replaced"] = list(self.replaced_ids)
        if self.base_proven:
            encoded["base_proven"] = True
        if self.base_never_served:
            encoded["base_never_served"] = True
        if self.previous_revision is not None:
            encoded["after"] = self.previous_revision
        if self.mark is not None:
            encoded["fleet"] = to_plain(self.mark)
        by_restore = [index for index, entry in enumerate(self.quarantine) if entry.by_restore]
        if by_restore:
            encoded["by_restore"] = by_restore
        by_command = [index for index, entry in enumerate(self.quarantine) if entry.by_command]
        if by_command:
            encoded["by_command"] = by_command
        return self._serialize(encoded)

    def _serialize(self, encoded: dict[str, Any]) -> bytes:
        serialize = encode if self.size <= ROLLOUT_UNPACKED_MEMBERS_MAX else pack
        left_out = self.left_out[:LEFT_OUT_MAX] if self.result is Result.DONE else ()
        if self.result is Result.DONE and (count := len(self.left_out) + self.unnamed_count):
            encoded["left_out_count"] = count
        while left_out:  # Hosts outside the rollout must not make it too large to be closed.
            body = serialize(encoded | {"left_out": _encode_outcomes(left_out)})
            if len(body) <= RING_CONFIG_MAX:
                return body
            left_out = left_out[: len(left_out) // 2]
        return serialize(encoded)

    # Building the next revision

    def with_command(self, reason: str, **changes: Any) -> Rollout:
        """Return this rollout with a command's changes and reason, which names the user."""
        return replace(self, command_reason=reason, **changes)

    def with_member_skipped(self, member: MemberId, reason: str, *, absent: bool) -> Rollout:
        """Return this rollout with a member skipped. `absent` means that it is unreachable."""
        skipped_entry = next(
            roster_entry for roster_entry in self.roster if roster_entry.id == member
        )
        outcome = RolloutOutcome(member, skipped_entry.name, ABSENT if absent else SKIPPED, reason)
        if self.mode in ROLLBACK_MODES:
            command_reason = self.command_reason  # Keep the reason for a rollback visible.
        else:
            command_reason = f"{skipped_entry.name} was skipped: {reason}"
        return replace(
            self,
            roster=tuple(entry for entry in self.roster if entry.id != member),
            skipped=(*self.skipped, outcome),
            command_reason=command_reason,
        )

    def with_member_first(
        self, member: MemberId, at_rest: Iterable[MemberId], reason: str
    ) -> Rollout:
        """Return this rollout with a member moved ahead of all that have not begun."""
        finished = set(at_rest)
        roster = sorted(
            self.roster, key=lambda entry: (entry.id not in finished, entry.id != member)
        )
        return replace(self, roster=tuple(roster), command_reason=reason)

    def with_member_at(self, member: MemberId, position: int) -> Rollout:
        """Return this rollout with a member moved to a position in the roster."""
        roster = [entry for entry in self.roster if entry.id != member]
        roster.insert(position, next(entry for entry in self.roster if entry.id == member))
        return replace(self, roster=tuple(roster))

    def with_result(
        self,
        result: Result,
        outcomes: Iterable[RolloutOutcome],
        *,
        bad: QuarantinedRelease | None = None,
    ) -> Rollout:
        """Return the final revision, adding the failed release `bad` to the quarantine.

        The release that the group keeps running is removed from quarantine, even if a restore put
        it there in order to move away from it.
        """
        desired_release = replace(self, result=result).desired.release
        remaining = [
            entry
            for entry in self.quarantine
            if entry.release != desired_release and (bad is None or entry.release != bad.release)
        ]
        if bad is not None:
            remaining.append(bad)
        quarantine = tuple(remaining[-ROLLOUT_QUARANTINE_MAX:])
        return replace(self, result=result, outcomes=tuple(outcomes), quarantine=quarantine)


def key_of(group: ServiceGroup) -> str:
    return f"group/{group}/change"


def read(record: Record, group: ServiceGroup) -> Rollout:
    """Decode a rollout record written by any version.

    Raise FormatError or LimitError if it is invalid.
    """
    subject = f"rollout revision {record.version.major} of {group}"
    fields = decode_map(record.body or b"", subject=subject, limit=RING_CONFIG_MAX)
    if PACKED in fields:
        fields = unpack(fields[PACKED], subject)
    texts = {
        key: fields.get(key, "") for key in ("id", "by", "why", "said", "overtook", "head", "alarm")
    }
    if not all(
        isinstance(text, str) and len(text) <= 2 * ROLLOUT_REASON_MAX for text in texts.values()
    ):
        raise FormatError(subject, "has a missing ID or an invalid text field")
    attempt = fields.get("attempt")
    if not 0 < len(texts["id"]) <= ROLLOUT_ID_MAX or type(attempt) is not int or attempt < 1:
        raise FormatError(subject, "has a missing or invalid ID or attempt number")
    try:
        mode = Mode(str(fields.get("mode")))
        result = Result(str(fields.get("result")))
    except ValueError:
        raise FormatError(
            subject,
            "has a mode or result that this supervisor does not support",
            next="upgrade Stead on this host if it is older than on the other hosts",
        ) from None
    roster = _parse_roster(fields.get("roster"), subject)
    left_out = _parse_outcomes(fields.get("left_out", []), subject)
    count = fields.get("left_out_count")
    base_never_served = fields.get("base_never_served") is True
    return Rollout(
        group=group,
        channel_head=Ident.parse_full(texts["head"]) if texts["head"] else None,
        id=texts["id"],
        revision_id=RevisionId(record.version.major, content_hash(record)),
        attempt=attempt,
        target=RolloutTarget.from_wire(fields.get("target"), subject, fields.get("target_hash")),
        base=RolloutTarget.from_wire(fields.get("base"), subject, fields.get("base_hash")),
        roster=roster,
        policy=Policy.from_wire(fields.get("policy"), subject),
        mode=mode,
        urgent=fields.get("urgent") is True,
        is_overlapping=fields.get("overlapping") is True,
        skipped=_parse_outcomes(fields.get("skipped"), subject),
        quarantine=_parse_quarantine(
            fields.get("quarantine"), fields.get("by_restore"), fields.get("by_command"), subject
        ),
        result=Result.FAILED if result is Result.ROLLED_BACK and base_never_served else result,
        outcomes=_parse_outcomes(fields.get("outcomes"), subject),
        left_out=left_out,
        unnamed_count=max(0, count - len(left_out)) if type(count) is int else 0,
        author=one_line(texts["by"], GROUP_AUTHOR_MAX),
        proposal_reason=_decode_reason(one_line(texts["why"], ROLLOUT_REASON_MAX)),
        proposed_at=coerce_timestamp(fields.get("at")),
        ended_at=coerce_timestamp(fields.get("ended")),
        command_reason=one_line(texts["said"], ROLLOUT_REASON_MAX),
        alarm_reason=one_line(texts["alarm"], ROLLOUT_REASON_MAX),
        replaced_steps_summary=one_line(texts["overtook"], ROLLOUT_REASON_MAX),
        replaced_ids=_parse_ids(fields.get("replaced", [])),
        base_proven=fields.get("base_proven") is True,
        base_never_served=base_never_served,
        previous_revision=after if type(after := fields.get("after")) is int else None,
        mark=parse_mark(fields.get("fleet"), subject, texts["said"]),
    )


def read_or_none(record: Record | None, group: ServiceGroup) -> tuple[Rollout | None, str]:
    """Return the decoded rollout or None, and an error message if the record is invalid."""
    if record is None or record.body is None:
        return None, ""
    try:
        return read(record, group), ""
    except InputError as error:
        return None, str(error)


def _encode_roster_entry(entry: RosterEntry) -> list[Any]:
    row: list[Any] = [entry.id, one_line(entry.name, HOST_NAME_MAX)]
    if entry.membership_epoch:
        row.append(entry.membership_epoch)
    return row


def _parse_roster(value: object, subject: str) -> tuple[RosterEntry, ...]:
    """Parse rows of the form [member ID, host name] or [member ID, host name, membership epoch]."""
    roster = []
    for member_id, name, *optional in _parse_rows(value, widths=(2, 3), subject=subject):
        epoch = optional[0] if optional else 0
        is_valid_epoch = type(epoch) is int and epoch >= 0
        if not (_is_id(member_id) and isinstance(name, str) and is_valid_epoch):
            raise FormatError(
                subject, "has an invalid member list: an entry has a malformed ID, name or epoch"
            )
        roster.append(RosterEntry(member_id, one_line(name, HOST_NAME_MAX), epoch))
    if len({entry.id for entry in roster}) != len(roster):
        raise FormatError(subject, "has a duplicate in its member list")
    return tuple(roster)


def _encode_outcomes(outcomes: tuple[RolloutOutcome, ...]) -> list[list[Any]]:
    """Encode outcomes, keeping only the reasons that matter.

    Most outcomes need no reason. If many members failed, only the first few get enough space for
    their last lines of output.
    """
    rows: list[list[Any]] = []
    full_reasons_left = ROLLOUT_REASONS_KEPT
    for outcome in outcomes:
        is_failed = outcome.step in (RolloutStep.FAILED, RolloutStep.FAILED_AFTERWARDS)
        is_skipped = outcome.step in (SKIPPED, ABSENT, LEFT_OUT)
        # A member that reverted or withdrew keeps its reason only if no reason is stored yet.
        is_first_reason = full_reasons_left == ROLLOUT_REASONS_KEPT
        has_given_up = outcome.step in (RolloutStep.REVERTED, RolloutStep.WITHDRAWN)
        if not (is_failed or is_skipped or (has_given_up and is_first_reason)):
            reason = ""
        elif full_reasons_left:
            reason = one_line(outcome.reason, ROLLOUT_REASON_MAX)
            full_reasons_left -= 1
        else:
            reason = one_line(outcome.reason, SHORT_REASON_MAX)
        rows.append([outcome.id, one_line(outcome.name, HOST_NAME_MAX), outcome.step, reason])
    return rows


def _parse_ids(value: object) -> tuple[str, ...]:
    """Parse a list of rollout IDs, treating an invalid list as empty."""
    items = value if isinstance(value, list) else []
    ids = [item for item in items if isinstance(item, str) and len(item) <= ROLLOUT_ID_MAX]
    return tuple(ids[:ROLLOUT_SUPERSEDED_MAX])


def _is_id(value: object) -> bool:
    return isinstance(value, bytes) and len(value) == MEMBER_ID_BYTES


def _parse_rows(value: object, widths: tuple[int, ...], subject: str) -> list[list[Any]]:
    """Return `value` if it is a list of rows, each with one of the lengths in `widths`."""
    if (
        not isinstance(value, list)
        or len(value) > ROLLOUT_ROSTER_MAX
        or not all(isinstance(row, list) and len(row) in widths for row in value)
    ):
        raise FormatError(subject, "has an invalid list: it is too long or has a malformed entry")
    return value


def _parse_outcomes(value: object, subject: str) -> tuple[RolloutOutcome, ...]:
    rows = _parse_rows(value, widths=(4,), subject=subject)
    outcomes = []
    for member_id, name, step, reason in rows:
        if not _is_id(member_id) or not all(isinstance(text, str) for text in (name, step, reason)):
            raise FormatError(subject, "has an invalid outcome")
        outcomes.append(
            RolloutOutcome(
                member_id,
                one_line(name, HOST_NAME_MAX),
                one_line(step, ROLLOUT_ID_MAX),
                one_line(reason, ROLLOUT_REASON_MAX),
            )
        )
    return tuple(outcomes)


def is_default_reason(reason: str) -> bool:
    return reason in (DEFAULT_REASON, STORED_DEFAULT_REASON, "stead deploy rollback")


def _encode_reason(reason: str) -> str:
    return STORED_DEFAULT_REASON if reason == DEFAULT_REASON else reason


def _decode_reason(reason: str) -> str:
    return DEFAULT_REASON if reason == STORED_DEFAULT_REASON else reason


def _parse_quarantine(
    value: object, by_restore: object, by_command: object, subject: str
) -> tuple[QuarantinedRelease, ...]:
    rows = _parse_rows(value, widths=(3,), subject=subject)
    if not all(
        isinstance(release, str) and isinstance(reason, str) and isinstance(at, (int, float))
        for release, reason, at in rows
    ):
        raise FormatError(subject, "has an invalid quarantine entry")
    # `by_restore` lists the indexes of the entries that a restore has added. Older versions do not
    # write it, so their entries are recognized by their reason.
    if not isinstance(by_restore, list):
        by_restore = [
            index
            for index, (_, reason, _) in enumerate(rows)
            if reason == "a restore has replaced it"
        ]
    return tuple(
        QuarantinedRelease(
            Ident.parse_full(release),
            one_line(reason, ROLLOUT_REASON_MAX),
            coerce_timestamp(at),
            by_restore=index in by_restore,
            by_command=isinstance(by_command, list) and index in by_command,
        )
        for index, (release, reason, at) in enumerate(rows)
    )
