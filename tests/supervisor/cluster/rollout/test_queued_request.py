"""Requests that wait until a rollout has gone back."""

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
from tests.support.rollouts.foreign_records import record
from tests.support.rollouts.situations import (
    CHANGE,
    IDS,
    NEW,
    OLD,
    PREPARED,
    report,
    view,
)

GROUP = CHANGE.group
REQUEST = QueuedRequest(
    group=GROUP,
    id="abc",
    target=RolloutTarget(None, 7),
    author="ann@h1",
    reason="colour",
    requested_at=5.0,
    despite_quarantine=True,
)
FAILED = report(RolloutStep.FAILED_AFTERWARDS, failed=True, because="it crashed", serving=False)


@pytest.mark.parametrize("policy", [None, CHANGE.policy])
def test_a_request_is_read_as_it_was_written(policy: object) -> None:
    request = replace(REQUEST, policy=policy)
    assert read(record(key_of(GROUP), request.body())) == request
    for body in (b"", b"\\x80", REQUEST.body()[:-4]):
        assert read(record(key_of(GROUP), body)) is None
    assert read(None) is None


def test_a_long_name_of_a_group_has_a_key_too() -> None:
    """The released versions accept it."""
    long = ServiceGroup("w" * 100, "d" * 100)
    assert classify_key(key_of(long)) is not None
    assert key_of(GROUP) == "ring/next/web.default"


def test_a_second_request_joins_the_first() -> None:
    """Whoever waits for the first one waits for both."""
    both = replace(
        REQUEST,
        id="def",
        target=RolloutTarget(NEW.release, None),
        despite_quarantine=False,
        urgent=True,
    ).merged_with(REQUEST)
    assert (both.id, both.target, both.urgent, both.despite_quarantine) == (
        "abc",
        RolloutTarget(NEW.release, 7),
        True,
        True,
    )
    assert REQUEST.merged_with(None) == REQUEST


def test_its_author_starts_it_and_another_host_if_that_is_lost() -> None:
    """In the same order everywhere."""
    first, second, third = IDS
    assert [start_delay_s(each, second, set(IDS)) for each in IDS] == [5.0, 0.0, 10.0]
    assert [start_delay_s(each, second, {first, third}) for each in (first, third)] == [0.0, 5.0]


def test_after_the_way_back_the_failed_release_is_in_quarantine() -> None:
    """So a request for it is refused at once."""
    ended = predict_rollback_result(CHANGE, view(FAILED, PREPARED, PREPARED), wall_s=9.0)
    assert (ended.result, ended.desired) == (Result.ROLLED_BACK, OLD)
    assert ended.find_quarantine_entry(NEW.release) is not None


def test_no_command_cancels_a_way_back() -> None:
    """It may become an abort, or lose a member."""
    back = dataclasses.replace(CHANGE, mode=Mode.BACK)
    refuse_to_cancel(CHANGE, back)
    refuse_to_cancel(back, back.with_member_skipped(IDS[1], "it is lost", absent=True))
    for made in (
        dataclasses.replace(back, mode=Mode.FORWARD),
        dataclasses.replace(back, attempt=2),
    ):
        with pytest.raises(ConflictError, match="a rollback cannot be cancelled"):
            refuse_to_cancel(back, made)


def test_a_proposal_is_repeated_if_only_what_it_replaced_has_failed() -> None:
    """Its own failure is one."""
    replacing = dataclasses.replace(CHANGE, replaced_ids=("before",))
    inherited = replace(FAILED, is_failure_inherited=True)
    assert has_only_inherited_failures(replacing, view(inherited, PREPARED, PREPARED))
    assert has_only_inherited_failures(
        dataclasses.replace(replacing, result=Result.ROLLED_BACK),
        view(inherited, PREPARED, PREPARED),
    )
    assert not has_only_inherited_failures(replacing, view(inherited, FAILED, PREPARED))
    assert not has_only_inherited_failures(replacing, view(PREPARED, PREPARED, PREPARED))
    assert not has_only_inherited_failures(
        dataclasses.replace(replacing, mode=Mode.BACK), view(inherited, PREPARED, PREPARED)
    )
    assert not has_only_inherited_failures(CHANGE, view(inherited, PREPARED, PREPARED))
