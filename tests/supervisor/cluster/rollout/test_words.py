"""Documents, reports and parts: what is written is read back, and whatever else arrives is an error
of ours and nothing more.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as some
from msgspec.structs import replace

from hart.ident import Ident
from steadlib.errors import InputError
from steadlib.wire import decode, encode
from supervisor.cluster.rollout import member_store
from supervisor.cluster.rollout.core import document
from supervisor.cluster.rollout.core.document import (
    Mode,
    QuarantinedRelease,
    Result,
    RolloutOutcome,
)
from supervisor.cluster.rollout.core.steps import (
    LocalState,
    MemberReport,
    RevisionId,
    RolloutStep,
    RunningState,
)
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.core.transitions import acknowledge_revision, mark_withdrawn
from tests.support.rollouts.records import record
from tests.support.rollouts.situations import (
    CHANGE,
    IDS,
    NEW,
    OLD,
    OTHER,
    decided,
    me,
    report,
)


def test_a_change_is_read_as_it_was_written() -> None:
    """With all that belongs to it."""
    made = CHANGE.with_command("paused by ann", mode=Mode.PAUSED).with_member_skipped(
        IDS[2], "silent", absent=True
    )
    failed = (RolloutOutcome(IDS[0], "h1", "failed", "it crashed"),)
    made = made.with_result(
        Result.ROLLED_BACK,
        failed,
        bad=QuarantinedRelease(Ident("t", "web", "1.0", "20260101000002"), "it crashed", 7.0),
    )
    written = record(made.body())
    found = document.read(written, CHANGE.group)
    assert found.revision_id.revision == 5
    assert document.replace(found, revision_id=made.revision_id) == made
    assert document.read_or_none(None, CHANGE.group) == (None, "")


def test_the_largest_change_fits_its_record() -> None:
    """A full roster of long names, all of which have failed with long reasons."""
    from steadlib.limits import RING_CONFIG_MAX, ROLLOUT_LEGACY_MEMBERS_MAX

    roster = tuple(
        document.RosterEntry(number.to_bytes(16, "big"), "ü" * 200)
        for number in range(ROLLOUT_LEGACY_MEMBERS_MAX)
    )
    outcomes = tuple(
        RolloutOutcome(seat.id, seat.name, "failed", "reason " * 100) for seat in roster
    )
    bad = tuple(
        QuarantinedRelease(Ident("t", "web", "1.0", f"{number:014d}"), "reason " * 100, 1.0)
        for number in range(16)
    )
    made = document.replace(
        CHANGE,
        roster=roster,
        outcomes=outcomes,
        quarantine=bad,
        proposal_reason="why " * 200,
        command_reason="said " * 200,
    )
    assert len(made.body()) <= RING_CONFIG_MAX


@given(some.binary(max_size=200))
def test_arbitrary_bytes_are_no_change_no_report_and_no_part(data: bytes) -> None:
    """They are refused in words."""
    for read in (
        lambda: document.read(record(data), CHANGE.group),
        lambda: MemberReport.parse(data, "a report"),
        lambda: member_store.parse(data, "a part"),
    ):
        with pytest.raises(InputError):
            read()


@given(some.data())
def test_a_flipped_byte_is_refused_or_another_value_and_never_another_exception(
    data: some.DataObject,
) -> None:
    """Of a real document and of a real report."""
    for body in (CHANGE.body(), report(RolloutStep.DONE, because="it serves").body()):
        place = data.draw(some.integers(0, len(body) - 1))
        flipped = (
            body[:place]
            + bytes([body[place] ^ data.draw(some.integers(1, 255))])
            + body[place + 1 :]
        )
        with contextlib.suppress(InputError):
            document.read(record(flipped), CHANGE.group)
        with contextlib.suppress(InputError):
            MemberReport.parse(flipped, "a report")


@pytest.mark.parametrize("step", list(RolloutStep))
def test_a_report_is_read_as_it_was_told(step: RolloutStep) -> None:
    """In every step."""
    told = report(step, at=RunningState.OTHER, failed=True, because="why not")
    assert MemberReport.parse(told.body(), "x") == told


def test_a_part_is_on_disk_as_it_was_kept(tmp_path: Path) -> None:
    """And a file that cannot be read is put aside, not believed."""
    mine = LocalState(
        report=report(RolloutStep.SWITCHING), target=NEW, base=OLD, policy=CHANGE.policy
    )
    member_store.write(tmp_path, CHANGE.group, mine)
    assert member_store.read(tmp_path, CHANGE.group) == mine
    assert member_store.list_groups(tmp_path) == [CHANGE.group]
    (tmp_path / str(CHANGE.group)).write_bytes(b"\xc1")
    assert member_store.read(tmp_path, CHANGE.group) == LocalState()
    assert (tmp_path / f"{CHANGE.group}.broken").exists()
    member_store.forget(tmp_path, CHANGE.group)


@pytest.mark.parametrize(
    ("at", "failed", "step"),
    [
        (RunningState.TARGET, False, RolloutStep.SWITCHING),
        (RunningState.OTHER, True, RolloutStep.FAILING),
        (RunningState.BASE, False, RolloutStep.PREPARING),
        (RunningState.BASE, True, RolloutStep.FAILED),
    ],
)
def test_a_step_of_a_later_version_keeps_its_part_through_a_downgrade(
    tmp_path: Path, at: RunningState, failed: bool, step: RolloutStep
) -> None:
    """A member that has switched must not prepare anew, and others wait for it until it has proved
    itself or is back.
    """
    mine = LocalState(
        report=report(RolloutStep.DONE, at=at, failed=failed),
        target=NEW,
        base=OLD,
        policy=CHANGE.policy,
    )
    member_store.write(tmp_path, CHANGE.group, mine)
    path = tmp_path / str(CHANGE.group)
    value = decode(path.read_bytes(), thing="part")
    value["report"] = encode(
        {**decode(value["report"], thing="report"), "step": "soaking", "weather": "fine"}
    )
    value["policy"] = {**value["policy"], "max_unavailable": "two racks"}
    path.write_bytes(encode(value))
    read = member_store.read(tmp_path, CHANGE.group)
    assert (read.report, read.target, read.base) == (replace(mine.report, step=step), NEW, OLD)


def test_acknowledging_keeps_what_the_same_attempt_has_reached_and_nothing_else() -> None:
    """A retry and another change begin anew."""
    who = me(RolloutStep.DONE, failed=True)
    newer = document.replace(CHANGE, revision_id=RevisionId(6, b"six"))
    kept = acknowledge_revision(who.local_state, newer, who).report
    assert (kept.step, kept.failed, kept.revision_id) == (RolloutStep.DONE, True, newer.revision_id)
    for other in (document.replace(newer, attempt=2), document.replace(newer, id="another")):
        assert (
            acknowledge_revision(who.local_state, other, who).report.step is RolloutStep.PREPARING
        )
        assert not acknowledge_revision(who.local_state, other, who).report.failed


def test_an_open_base_is_what_a_member_had_when_it_first_heard_of_it() -> None:
    """And stays so, wherever it is when another change supersedes it."""
    first = document.replace(CHANGE, base=RolloutTarget(None, 0))
    who = me(RolloutStep.PREPARING, at=RunningState.OTHER)
    mine = acknowledge_revision(LocalState(), first, replace(who, local_state=LocalState()))
    assert mine.base == OTHER
    moved = replace(who, local_state=mine, running_state=NEW)
    second = document.replace(first, id="another", revision_id=RevisionId(6, b"six"))
    assert acknowledge_revision(mine, second, moved).base == OTHER
    assert decided(who).reason


def test_who_was_out_of_the_ring_has_left_what_it_had_a_part_in() -> None:
    """And nothing where it had none."""
    assert (
        mark_withdrawn(me(RolloutStep.PREPARED).local_state, "it was away").report.step
        is RolloutStep.WITHDRAWN
    )
    assert mark_withdrawn(LocalState(), "it was away") == LocalState()
