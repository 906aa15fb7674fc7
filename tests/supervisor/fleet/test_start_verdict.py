"""When the start of a new group has succeeded or is failing."""

import pytest

from supervisor.fleet.core.service_statuses import (
    CONVERGED,
    build_blocked,
    build_pending,
    build_status,
)
from supervisor.fleet.core.start_verdict import Start, judge_start
from supervisor.fleet.core.status_types import Convergence, FleetService
from tests.support.explanations import assert_mentions

STARTING, BLOCKED = build_pending("starting"), build_blocked("no package", "upload it")
FAILED = build_status(Convergence.FAILED, "crash")


@pytest.mark.parametrize(
    ("statuses", "start"),
    [
        ([], Start.PENDING),
        ([STARTING], Start.PENDING),
        ([BLOCKED], Start.PENDING),
        ([CONVERGED, STARTING], Start.PENDING),
        ([CONVERGED, FAILED, STARTING], Start.PENDING),
        ([CONVERGED], Start.SUCCEEDED),
        ([CONVERGED, FAILED], Start.SUCCEEDED),
        ([CONVERGED, BLOCKED], Start.SUCCEEDED),
        ([FAILED, FAILED], Start.FAILING),
        ([FAILED, BLOCKED], Start.FAILING),
    ],
)
def test_a_start_needs_one_working_host_and_none_that_is_starting(statuses, start):
    by_host = {f"h{number}": status for number, status in enumerate(statuses)}
    assert judge_start(by_host).start is start


def test_every_host_gives_the_same_reason_for_a_failure():
    verdict = judge_start({"h1": FAILED, "h2": FAILED})
    assert verdict == judge_start({"h2": FAILED, "h1": FAILED})
    assert_mentions(verdict.reason, "h1", "crash")


def test_a_failure_is_not_final_while_other_hosts_are_starting():
    failed, starting = (
        FleetService(state=Convergence.FAILED),
        FleetService(state=Convergence.PENDING),
    )
    assert judge_start({"h1": failed, "h2": starting}).may_recover
    assert not judge_start({"h1": failed, "h2": failed}).may_recover
