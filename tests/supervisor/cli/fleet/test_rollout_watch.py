"""Tests of the live view of `stead rollout status --watch`."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec import convert
from rich.console import Console

from steadlib.errors import UnavailableError
from supervisor.cli.rollouts.rollout_watch import (
    OUTAGE_S,
    REFRESH_S,
    EventLog,
    add_retries,
    render_rollout,
)
from supervisor.model.messages.deploy import RolloutStatus
from tests.support.sim.fleet.traffic import visited_site


def make_flaky_poll(times: int) -> Callable[[], dict[str, Any]]:
    remaining_failures = iter(range(times))

    def poll() -> dict[str, Any]:
        for _ in remaining_failures:
            raise UnavailableError("supervisor", "does not answer")
        return {"open": False}

    return poll


def test_poll_is_retried_while_the_supervisor_restarts() -> None:
    sleeps: list[float] = []
    assert add_retries(make_flaky_poll(3), sleep=sleeps.append)() == {"open": False}
    assert sleeps == [REFRESH_S] * 3


def test_poll_fails_after_the_outage_timeout() -> None:
    sleeps: list[float] = []
    with pytest.raises(UnavailableError):
        add_retries(make_flaky_poll(10_000), sleep=sleeps.append)()
    assert sum(sleeps) == OUTAGE_S


@pytest.mark.simulation
def test_failed_requests_are_shown_early_and_the_cause_of_a_rollback_once(tmp_path) -> None:
    log, lines, statuses = EventLog(), [], []
    with visited_site(tmp_path, rate=12, hosts=3) as site:
        site.error_rates = {site.new: 0.3}
        site.deploy()
        while not statuses or statuses[-1].is_unfinished:
            site.wait(REFRESH_S)
            statuses.append(convert(site.send_command("deploy status"), RolloutStatus))
            lines += log.describe_changes(statuses[-1])
    print(*lines, sep="\n")
    first = next(status for status in statuses if status.traffic and status.traffic.errors)
    assert not first.failure
    assert first.traffic.describe_counts() in lines
    reason = statuses[-1].failure.reason
    assert "\n".join(lines).count(reason) == 1
    for status in (status for status in statuses if status.failure):
        with (console := Console(width=500)).capture() as screen:
            console.print(render_rollout(status))
        assert screen.get().count(reason) == 1
