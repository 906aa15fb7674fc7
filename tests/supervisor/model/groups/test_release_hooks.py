"""Tests for choosing which member of a service group runs a once-per-release hook."""

from __future__ import annotations

import pytest

from hart.ident import Ident
from steadlib.limits import RING_FACT_MAX
from steadlib.wire import encode
from supervisor.model.groups.release_hooks import (
    HookReport,
    HookState,
    find_blocking_member,
    hash_release,
    is_done,
    read,
    write,
)
from supervisor.model.spec.spec import ServiceGroup

A, B, C = (bytes([number]) * 16 for number in range(1, 4))
RUNNING, WAITING = HookReport(HookState.RUNNING), HookReport(HookState.WAITING)
RELEASE = Ident.parse_full("me/web/1.0/20260101000000")
DONE = HookReport(HookState.DONE, hash_release(RELEASE))


@pytest.mark.parametrize(
    ("others", "blocker"),
    [
        ({}, None),
        ({C: WAITING}, None),
        ({A: WAITING, C: WAITING}, A),
        ({A: WAITING, C: RUNNING}, C),
        ({A: DONE}, None),
    ],
)
def test_members_run_one_at_a_time_in_id_order(
    others: dict[bytes, HookReport], blocker: bytes | None
) -> None:
    """Member B waits for a running member, or else for a waiting member with a lower ID."""
    assert find_blocking_member(B, others) == blocker


def test_completed_hook_counts_only_for_its_release() -> None:
    assert is_done(RELEASE, {A: DONE})
    assert not is_done(RELEASE, {A: RUNNING, C: HookReport(HookState.DONE, "another")})


def test_running_report_survives_truncation_of_the_list() -> None:
    completed = {ServiceGroup(f"service{number}", "default"): DONE for number in range(300)}
    last = ServiceGroup("web", "default")
    body = write({**completed, last: RUNNING})
    assert len(body) <= RING_FACT_MAX
    assert read(body)[str(last)] == RUNNING


@pytest.mark.parametrize(
    "rows",
    [None, 1, [1], [["web.default", ["runs"], ""]], [["web.default", "of a later version", ""]]],
)
def test_invalid_rows_are_ignored(rows: object) -> None:
    assert read(encode({"rows": rows})) == {}
