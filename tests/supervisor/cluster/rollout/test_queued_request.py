"""Tests for `QueuedRequest`, a rollout request that waits for a rollback to finish."""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from steadlib.errors import ConflictError
from supervisor.cluster.rollout.core.closing import predict_rollback_result
from supervisor.cluster.rollout.core.document import Mode, Result
from supervisor.cluster.rollout.core.proposal import has_only_inherited_failures, refuse_to_cancel
from supervisor.cluster.rollout.core.steps import RolloutStep
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.queued_request import QueuedRequest, key_of, read, start_delay_s
from supervisor.gossip.record_types import classify_key
from supervisor.model.spec.spec import ServiceGroup
from tests.support.rollouts.decision_inputs import (
    IDS,
    NEW,
    OLD,
    PREPARED,
    ROLLOUT,
    report,
    view,
)
from tests.support.rollouts.foreign_records import make_unsigned_record

GROUP = ROLLOUT.group
REQUEST = QueuedRequest(
    group=GROUP,
    id="abc",
    target=RolloutTarget(release=None, config=7),
    author="ann@h1",
    reason="colour",
    requested_at=5.0,
    despite_quarantine=True,
)
FAILED = report(RolloutStep.FAILED_AFTERWARDS, failed=True, reason="it crashed", serving=False)


@pytest.mark.parametrize("policy", [None, ROLLOUT.policy])
def test_request_round_trips_and_invalid_data_parses_as_none(policy: object) -> None:
    request = replace(REQUEST, policy=policy)
    assert read(make_unsigned_record(key_of(GROUP), request.body())) == request
    for body in (b"", b"\\x80", REQUEST.body()[:-4]):
        assert read(make_unsigned_record(key_of(GROUP), body)) is None
    assert read(None) is None


def test_long_group_name_produces_a_valid_record_key() -> None:
    """Released Stead versions must accept the key."""
    long_group = ServiceGroup("w" * 100, "d" * 100)
    assert classify_key(key_of(long_group)) is not None
    assert key_of(GROUP) == "ring/next/web.default"


def test_second_request_is_merged_into_the_first() -> None:
    """The merged request keeps the first ID, so a client that waits for that ID waits for both."""
    merged = replace(
        REQUEST,
        id="def",
        target=RolloutTarget(NEW.release, config=None),
        despite_quarantine=False,
        urgent=True,
    ).merged_with(REQUEST)
    assert (merged.id, merged.target, merged.urgent, merged.despite_quarantine) == (
        "abc",
        RolloutTarget(NEW.release, config=7),
        True,
        True,
    )
    assert REQUEST.merged_with(None) == REQUEST


def test_author_starts_the_request_first_and_other_hosts_are_fallbacks() -> None:
    """All hosts compute the same order. Each waits 5 s for every live host ahead of it."""
    first, second, third = IDS
    assert [start_delay_s(member_id, author=second, alive=set(IDS)) for member_id in IDS] == [
        5.0,
        0.0,
        10.0,
    ]
    assert [
        start_delay_s(member_id, author=second, alive={first, third})
        for member_id in (first, third)
    ] == [
        0.0,
        5.0,
    ]


def test_predicted_rollback_result_quarantines_the_failed_release() -> None:
    """A request for that release can therefore be refused immediately."""
    ended = predict_rollback_result(ROLLOUT, view(FAILED, PREPARED, PREPARED), wall_s=9.0)
    assert (ended.result, ended.desired) == (Result.ROLLED_BACK, OLD)
    assert ended.find_quarantine_entry(NEW.release) is not None


def test_rollback_cannot_be_cancelled() -> None:
    """A command may still turn the rollback into an abort or skip a member."""
    rollback = dataclasses.replace(ROLLOUT, mode=Mode.BACK)
    # The arguments are the current and the proposed revision. These two calls must not raise.
    refuse_to_cancel(ROLLOUT, rollback)
    refuse_to_cancel(rollback, rollback.with_member_skipped(IDS[1], "it is lost", absent=True))
    for revision in (
        dataclasses.replace(rollback, mode=Mode.FORWARD),
        dataclasses.replace(rollback, attempt=2),
    ):
        with pytest.raises(ConflictError, match="a rollback cannot be cancelled"):
            refuse_to_cancel(rollback, revision)


def test_inherited_failures_are_distinguished_from_own_failures() -> None:
    """A proposal is retried if all its failures came from the rollout that it superseded."""
    replacing = dataclasses.replace(ROLLOUT, replaced_ids=("before",))
    inherited = replace(FAILED, is_failure_inherited=True)
    assert has_only_inherited_failures(replacing, view(inherited, PREPARED, PREPARED))
    assert has_only_inherited_failures(
        dataclasses.replace(replacing, result=Result.ROLLED_BACK),
        view(inherited, PREPARED, PREPARED),
    )
    assert not has_only_inherited_failures(replacing, view(inherited, FAILED, PREPARED))
    assert not has_only_inherited_failures(replacing, view(PREPARED, PREPARED, PREPARED))
    assert not has_only_inherited_failures(
        # An operator has aborted this rollout.
        dataclasses.replace(replacing, mode=Mode.BACK),
        view(inherited, PREPARED, PREPARED),
    )
    # This rollout has not superseded another one.
    assert not has_only_inherited_failures(ROLLOUT, view(inherited, PREPARED, PREPARED))
