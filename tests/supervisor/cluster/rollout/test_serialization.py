"""Tests for serializing rollout documents, member reports and a member's local rollout state.

Valid data must round-trip, and invalid data may only raise InputError.
"""

from __future__ import annotations

import contextlib
import dataclasses
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from hart.ident import Ident
from steadlib.errors import InputError
from steadlib.limits import ROLLOUT_REASON_MAX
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
from tests.support.rollouts.decision_inputs import (
    IDS,
    NEW,
    OLD,
    OTHER,
    ROLLOUT,
    decide_for,
    local_member,
    report,
)
from tests.support.rollouts.records import make_rollout_record


def test_rollout_document_round_trips() -> None:
    rollout = ROLLOUT.with_command("paused by ann", mode=Mode.PAUSED).with_member_skipped(
        IDS[2], "silent", absent=True
    )
    failed = (RolloutOutcome(IDS[0], "h1", "failed", "it crashed"),)
    rollout = rollout.with_result(
        Result.ROLLED_BACK,
        failed,
        bad=QuarantinedRelease(Ident("t", "web", "1.0", "20260101000002"), "it crashed", 7.0),
    )
    written = make_rollout_record(rollout.body())
    parsed = document.read(written, ROLLOUT.group)
    # The revision comes from the enclosing record, which the helper signs as version 5.
    assert parsed.revision_id.revision == 5
    assert document.replace(parsed, revision_id=rollout.revision_id) == rollout
    # A missing record yields no rollout and no error message.
    assert document.read_or_none(None, ROLLOUT.group) == (None, "")


def test_largest_legacy_rollout_fits_its_record() -> None:
    """The roster is full, and every member has a long name and a long failure reason."""
    from steadlib.limits import RING_CONFIG_MAX, ROLLOUT_UNPACKED_MEMBERS_MAX

    roster = tuple(
        document.RosterEntry(number.to_bytes(16, "big"), "ü" * 200)
        for number in range(ROLLOUT_UNPACKED_MEMBERS_MAX)
    )
    outcomes = tuple(
        RolloutOutcome(entry.id, entry.name, "failed", "reason " * 100) for entry in roster
    )
    bad = tuple(
        QuarantinedRelease(Ident("t", "web", "1.0", f"{number:014d}"), "reason " * 100, 1.0)
        for number in range(16)
    )
    rollout = document.replace(
        ROLLOUT,
        roster=roster,
        outcomes=outcomes,
        quarantine=bad,
        proposal_reason="why " * 200,
        command_reason="said " * 200,
    )
    assert len(rollout.body()) <= RING_CONFIG_MAX


@given(st.binary(max_size=200))
def test_arbitrary_bytes_raise_input_error(data: bytes) -> None:
    for read in (
        lambda: document.read(make_rollout_record(data), ROLLOUT.group),
        lambda: MemberReport.parse(data, "a report"),
        lambda: member_store.parse(data, "a part"),
    ):
        with pytest.raises(InputError):
            read()


@given(st.data())
def test_flipped_byte_raises_nothing_but_input_error(
    data: st.DataObject,
) -> None:
    for body in (ROLLOUT.body(), report(RolloutStep.DONE, reason="it serves").body()):
        offset = data.draw(st.integers(0, len(body) - 1))
        flipped = (
            body[:offset]
            + bytes([body[offset] ^ data.draw(st.integers(1, 255))])
            + body[offset + 1 :]
        )
        with contextlib.suppress(InputError):
            document.read(make_rollout_record(flipped), ROLLOUT.group)
        with contextlib.suppress(InputError):
            MemberReport.parse(flipped, "a report")


@pytest.mark.parametrize("step", list(RolloutStep))
def test_member_report_round_trips(step: RolloutStep) -> None:
    original = report(step, at=RunningState.OTHER, failed=True, reason="why not")
    assert MemberReport.parse(original.body(), "x") == original


def test_local_state_round_trips_and_a_corrupt_file_is_set_aside(tmp_path: Path) -> None:
    local_state = LocalState(
        report=report(RolloutStep.SWITCHING), target=NEW, base=OLD, policy=ROLLOUT.policy
    )
    member_store.write(tmp_path, ROLLOUT.group, local_state)
    assert member_store.read(tmp_path, ROLLOUT.group) == local_state
    assert member_store.list_groups(tmp_path) == [ROLLOUT.group]
    (tmp_path / str(ROLLOUT.group)).write_bytes(b"\xc1")
    assert member_store.read(tmp_path, ROLLOUT.group) == LocalState()
    assert (tmp_path / f"{ROLLOUT.group}.broken").exists()
    member_store.forget(tmp_path, ROLLOUT.group)


@pytest.mark.parametrize(
    ("at", "failed", "step"),
    [
        (RunningState.TARGET, False, RolloutStep.SWITCHING),
        (RunningState.OTHER, True, RolloutStep.FAILING),
        (RunningState.BASE, False, RolloutStep.PREPARING),
        (RunningState.BASE, True, RolloutStep.FAILED),
    ],
)
def test_local_state_with_an_unknown_step_survives_a_downgrade(
    tmp_path: Path, at: RunningState, failed: bool, step: RolloutStep
) -> None:
    """A member that has switched must not prepare again.

    The other members wait until it has passed its health checks or reverted.
    """
    local_state = LocalState(
        report=report(RolloutStep.DONE, at=at, failed=failed),
        target=NEW,
        base=OLD,
        policy=ROLLOUT.policy,
    )
    member_store.write(tmp_path, ROLLOUT.group, local_state)
    path = tmp_path / str(ROLLOUT.group)
    # Add a step, a field and a policy value that only a newer Stead version would know.
    value = decode(path.read_bytes(), thing="part")
    value["report"] = encode(
        {**decode(value["report"], thing="report"), "step": "soaking", "weather": "fine"}
    )
    value["policy"] = {**value["policy"], "max_unavailable": "two racks"}
    path.write_bytes(encode(value))
    loaded = member_store.read(tmp_path, ROLLOUT.group)
    assert (loaded.report, loaded.target, loaded.base) == (
        replace(local_state.report, step=step),
        NEW,
        OLD,
    )


def test_acknowledging_a_revision_keeps_progress_only_within_the_same_attempt() -> None:
    """A retry or a different rollout starts from the beginning."""
    member = local_member(RolloutStep.DONE, failed=True)
    newer = document.replace(ROLLOUT, revision_id=RevisionId(6, b"six"))
    kept_report = acknowledge_revision(member.local_state, newer, member).report
    assert (kept_report.step, kept_report.failed, kept_report.revision_id) == (
        RolloutStep.DONE,
        True,
        newer.revision_id,
    )
    for other in (document.replace(newer, attempt=2), document.replace(newer, id="another")):
        assert (
            acknowledge_revision(member.local_state, other, member).report.step
            is RolloutStep.PREPARING
        )
        assert not acknowledge_revision(member.local_state, other, member).report.failed


def test_unset_base_defaults_to_the_members_state_at_first_acknowledgement() -> None:
    """The base stays the same when another rollout supersedes the first."""
    first = document.replace(ROLLOUT, base=RolloutTarget(release=None, config=0))
    member = local_member(RolloutStep.PREPARING, at=RunningState.OTHER)
    local_state = acknowledge_revision(
        LocalState(), first, replace(member, local_state=LocalState())
    )
    assert local_state.base == OTHER
    moved = replace(member, local_state=local_state, running_state=NEW)
    second = document.replace(first, id="another", revision_id=RevisionId(6, b"six"))
    assert acknowledge_revision(local_state, second, moved).base == OTHER
    assert decide_for(member).reason


def test_mark_withdrawn_affects_only_a_participating_member() -> None:
    assert (
        mark_withdrawn(local_member(RolloutStep.PREPARED).local_state, "it was away").report.step
        is RolloutStep.WITHDRAWN
    )
    assert mark_withdrawn(LocalState(), "it was away") == LocalState()


@pytest.mark.parametrize("base_proven", [True, False])
def test_a_document_keeps_whether_its_base_is_proven(base_proven: bool) -> None:
    record = make_rollout_record(dataclasses.replace(ROLLOUT, base_proven=base_proven).body())
    assert document.read(record, ROLLOUT.group).base_proven is base_proven


@pytest.mark.parametrize(
    "damage",
    [
        {"target": []},
        {"base": [None, -1]},
        {"target": [1, 0]},
        {"roster": [[]]},
        {"roster": [[b"short", "h1"]]},
        {"roster": [[IDS[0], "h1"]] * 2},
        {"skipped": 1},
        {"outcomes": 1},
        {"attempt": 0},
        {"mode": "unknown"},
        {"by": 1},
    ],
    ids=str,
)
def test_a_malformed_document_is_refused_with_the_name_of_its_group(damage) -> None:
    record = make_rollout_record(encode(decode(ROLLOUT.body(), thing="rollout") | damage))
    with pytest.raises(InputError) as caught:
        document.read(record, ROLLOUT.group)
    assert str(ROLLOUT.group) in caught.value.thing


def test_a_new_revision_of_an_attempt_keeps_the_members_progress() -> None:
    member = local_member(RolloutStep.FAILED, failed=True)
    progress = replace(
        member.local_state.report,
        reason="it crashed",
        turn_began_at=3.0,
        is_failure_inherited=True,
        earlier_failure=(str(OTHER.release), "it hung"),
    )
    earlier = replace(member.local_state, report=replace(progress, revision_id=RevisionId(4, b"")))
    assert acknowledge_revision(earlier, ROLLOUT, member).report == progress


def test_closing_a_rollout_keeps_the_quarantine_of_other_releases() -> None:
    earlier, bad = (QuarantinedRelease(state.release, "crash", 1.0) for state in (OTHER, NEW))
    rollout = dataclasses.replace(ROLLOUT, quarantine=(earlier,))
    assert rollout.with_result(Result.ROLLED_BACK, (), bad=bad).quarantine == (earlier, bad)


def test_harmless_damage_to_a_document_is_tolerated() -> None:
    damage = {"replaced": 1, "why": "x" * (ROLLOUT_REASON_MAX + 1)}
    record = make_rollout_record(encode(decode(ROLLOUT.body(), thing="rollout") | damage))
    parsed = document.read(record, ROLLOUT.group)
    assert (parsed.replaced_ids, len(parsed.proposal_reason)) == ((), ROLLOUT_REASON_MAX)


def test_a_reordered_document_keeps_its_reason() -> None:
    record = make_rollout_record(ROLLOUT.with_member_first(IDS[2], [], "it is down").body())
    assert document.read(record, ROLLOUT.group).command_reason == "it is down"


def test_serving_with_the_target_does_not_prove_the_base() -> None:
    member = local_member(RolloutStep.DONE)
    state = replace(member.local_state, report=replace(report(RolloutStep.DONE), never_served=True))
    assert acknowledge_revision(state, ROLLOUT, member).report.never_served
