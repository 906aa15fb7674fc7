"""Tests for scheduling the runs of a job and recording their history.

A history's `anchor` is the time from which the next due time is calculated.
"""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.errors import FormatError, LimitError
from steadlib.schedules.schedule import Overlap, Schedule
from supervisor.model.lifecycle.job_outcome import JobOutcome
from supervisor.model.lifecycle.job_runs import (
    JobAction,
    JobHistory,
    JobLeadership,
    Run,
    apply_verdict,
    check_arguments,
    classify_exit,
    decide,
    exit_code,
    recover_unfinished_run,
)

EVERY_MINUTE = Schedule(every_s=60)
TEXT = st.text(st.characters(codec="utf-8", exclude_categories=["Cs", "Cc"]), max_size=9)
TIMES = st.floats(0, 1e10)
RUNS = st.builds(
    Run,
    id=TEXT,
    due=TIMES,
    args=st.lists(TEXT, max_size=2).map(tuple),
    outcome=st.sampled_from(JobOutcome),
    code=st.integers(-1, 255),
)


@given(
    st.builds(
        JobHistory,
        anchor=TIMES,
        queued_due_at=TIMES,
        skipped=st.integers(0, 99),
        runs=st.lists(RUNS, max_size=3).map(tuple),
    )
)
def test_history_round_trips(history: JobHistory) -> None:
    assert JobHistory.parse(history.render(), thing="it") == history


@pytest.mark.parametrize(
    "text",
    [
        "",
        "runs = 3\nskipped = 0",
        "skipped = 'x'",
        "skipped = 0\n[[runs]]\nid = 'x'",
        "skipped = 0\nruns = [3]",
        "skipped = 0\nanchor = nan",
        "skipped = 0\nanchor = 1e300",
        "skipped = 0\n[[runs]]\nid = 'x'\noutcome = 'ok'\nended_at = -1e12",
    ],
)
def test_invalid_history_is_rejected(text: str) -> None:
    with pytest.raises(FormatError):
        JobHistory.parse(text, thing="it")


def test_unknown_outcome_preserves_the_rest_of_the_history() -> None:
    """This happens after a downgrade. A run with an unknown outcome is not repeated."""
    history = JobHistory(
        anchor=5.0,
        runs=(Run(id="a", outcome=JobOutcome.OK), Run(id="b", outcome=JobOutcome.FAILED, code=3)),
    )
    parsed = JobHistory.parse(history.render().replace('"failed"', '"postponed"'), thing="it")
    assert parsed == history.update_run("b", outcome=JobOutcome.UNKNOWN)


@pytest.mark.parametrize(
    ("overlap", "now", "busy", "queued", "jitter_s", "action", "at"),
    [
        (Overlap.SKIP, 159, False, 0, 0, JobAction.WAIT, 160),
        (Overlap.SKIP, 160, False, 0, 0, JobAction.RUN, 160),
        (Overlap.SKIP, 160, False, 0, 5, JobAction.WAIT, 165),
        (Overlap.SKIP, 165, False, 0, 5, JobAction.RUN, 160),
        (Overlap.SKIP, 160, True, 0, 0, JobAction.SKIP, 160),
        (Overlap.QUEUE, 160, True, 0, 0, JobAction.QUEUE, 160),
        # Only one run can be queued.
        (Overlap.QUEUE, 220, True, 160, 0, JobAction.SKIP, 160),
        (Overlap.QUEUE, 150, False, 140, 0, JobAction.RUN, 140),
        (Overlap.REPLACE, 160, True, 0, 0, JobAction.REPLACE, 160),
        # Setting the clock back resets the schedule only if the step exceeds 60 s.
        (Overlap.SKIP, 20, False, 0, 0, JobAction.RESET_SCHEDULE, 20),
        (Overlap.SKIP, 90, False, 0, 0, JobAction.WAIT, 160),
    ],
)
def test_action_depends_on_due_time_overlap_policy_and_jitter(
    overlap: Overlap,
    now: float,
    busy: bool,
    queued: float,
    jitter_s: float,
    action: JobAction,
    at: float,
) -> None:
    """With an anchor of 100, the next run is due at 160.

    `busy` means that a run is in progress, and `queued` is the due time of a queued run, or 0. `at`
    is the end of the wait for WAIT, the new anchor for a reset, and otherwise the run's due time.
    """
    history = JobHistory(anchor=100, queued_due_at=queued)
    verdict = decide(
        replace(EVERY_MINUTE, overlap=overlap), history, busy=busy, now=now, jitter_s=jitter_s
    )
    assert (verdict.action, verdict.at) == (action, at)
    assert verdict.reason


@pytest.mark.parametrize(
    ("now", "busy", "action"),
    [(160, True, JobAction.WAIT), (168, False, JobAction.RUN), (207, True, JobAction.SKIP)],
)
def test_a_run_that_began_late_does_not_cost_the_next_one(now, busy, action) -> None:
    late = Run(id="late", due=100, began_at=147, outcome=JobOutcome.BEGUN)
    history = JobHistory(anchor=100, runs=(late,) if busy else ())
    assert decide(EVERY_MINUTE, history, busy=busy, now=now, jitter_s=0).action is action


def test_missed_runs_are_caught_up_with_a_single_run() -> None:
    """After a day of downtime, a job runs once and then resumes its normal schedule."""
    now, history = 100_000.0, JobHistory(anchor=100)
    verdict = decide(EVERY_MINUTE, history, busy=False, now=now, jitter_s=0)
    assert verdict.action is JobAction.RUN
    assert "running once to catch up on missed runs" in verdict.reason
    history = apply_verdict(EVERY_MINUTE, history, verdict, now)
    assert decide(EVERY_MINUTE, history, busy=False, now=now, jitter_s=0).action is JobAction.WAIT
    assert (
        decide(EVERY_MINUTE, history, busy=False, now=now + 60, jitter_s=0).action is JobAction.RUN
    )


@given(
    st.sampled_from(Overlap),
    st.lists(st.tuples(st.floats(0, 200), st.booleans()), min_size=1, max_size=30),
)
def test_no_run_starts_twice_and_decisions_converge(
    overlap: Overlap, steps: list[tuple[float, bool]]
) -> None:
    """For any clock steps and run durations, repeatedly applying the verdict soon leads to WAIT."""
    schedule, history, now, start_times = (
        replace(EVERY_MINUTE, overlap=overlap),
        JobHistory(anchor=100),
        100.0,
        [],
    )
    for step_s, busy in steps:
        now += step_s
        for _ in range(3):
            verdict = decide(schedule, history, busy=busy, now=now, jitter_s=0)
            if verdict.action is JobAction.WAIT:
                break
            history = apply_verdict(schedule, history, verdict, now)
            if verdict.action in (JobAction.RUN, JobAction.REPLACE):
                start_times.append(verdict.at)
                busy = True
        else:
            raise AssertionError("the scheduler did not converge")
    assert len(start_times) == len(set(start_times))
    assert start_times == sorted(start_times)


@pytest.mark.parametrize(
    ("code", "signal", "should_run", "timed_out", "outcome", "expected_code"),
    [
        (0, None, True, False, JobOutcome.OK, 0),
        (0, None, False, False, JobOutcome.OK, 0),
        (3, None, True, False, JobOutcome.FAILED, 3),
        (None, 9, True, False, JobOutcome.FAILED, 137),
        (None, 15, False, False, JobOutcome.STOPPED, 143),
        (None, 15, False, True, JobOutcome.TIMED_OUT, 124),
        (None, None, True, False, JobOutcome.UNKNOWN, 125),
    ],
)
def test_exit_status_maps_to_outcome_and_exit_code(
    code: int | None,
    signal: int | None,
    should_run: bool,
    timed_out: bool,
    outcome: JobOutcome,
    expected_code: int,
) -> None:
    """A signal gives 128 plus its number, a timeout gives 124, and an unknown result gives 125."""
    assert classify_exit(code, signal, should_run=should_run, timed_out=timed_out) is outcome
    run = Run(id="x", outcome=outcome, code=-1 if code is None else code, signal=signal or 0)
    assert exit_code(run) == expected_code


def test_run_that_never_started_has_exit_code_126() -> None:
    assert exit_code(Run(id="x", outcome=JobOutcome.NOT_RUN)) == 126


@pytest.mark.parametrize(
    ("run", "outcome"),
    [
        (Run(id="x"), JobOutcome.REQUESTED),
        (Run(id="x", outcome=JobOutcome.BEGUN, holder="this"), JobOutcome.REQUESTED),
        (Run(id="x", outcome=JobOutcome.BEGUN, holder="another"), JobOutcome.UNKNOWN),
        (Run(id="x", outcome=JobOutcome.BEGUN, holder="this", start_id="s"), JobOutcome.UNKNOWN),
    ],
)
def test_unfinished_run_is_retried_only_if_it_cannot_have_started(
    run: Run, outcome: JobOutcome
) -> None:
    """The holder, the parent process of all jobs, would know of any process that it had started.

    If it has been replaced, or the run has a start ID, the job may have run. REQUESTED means a
    retry.
    """
    assert recover_unfinished_run(run, holder="this")[0] is outcome


DAILY = Schedule(cron="0 3 * * *")
DAY = 86_400.0
THREE_AM = 20_000 * DAY + 3 * 3600  # 03:00 of some day


class Host:
    """A simulated host that polls a schedule at the given times, as job.py does."""

    def __init__(self, schedule: Schedule, anchor: float) -> None:
        self.schedule, self.history, self.run_times = (
            schedule,
            JobHistory(anchor=anchor),
            list[float](),
        )
        self.behind_s = 0.0  # How long the clock has been earlier than the last handled run.

    def poll(self, now: float, leadership: JobLeadership | None = None) -> JobAction:
        """Evaluate the schedule, starting at most one run, which finishes instantly."""
        for _ in range(3):
            verdict = decide(
                self.schedule,
                self.history,
                busy=False,
                now=now,
                jitter_s=0,
                leadership=leadership,
                behind_s=self.behind_s,
            )
            self.history = apply_verdict(self.schedule, self.history, verdict, now)
            if verdict.action is JobAction.RUN:
                self.run_times.append(now)
            if verdict.action in (JobAction.WAIT, JobAction.RUN):
                return verdict.action
        raise AssertionError("the scheduler did not converge")


@pytest.mark.parametrize("set_after_s", [30.0, 3 * DAY])
def test_clock_reset_to_1970_does_not_repeat_a_run(set_after_s: float) -> None:
    """The job runs at 03:00.

    The host then reboots with an unset clock, which is synchronized later.
    """
    host = Host(DAILY, anchor=THREE_AM - DAY)
    assert host.poll(THREE_AM) is JobAction.RUN
    for second in (5.0, 20.0, 700.0, 2 * 3600.0):
        if second < set_after_s:
            host.behind_s = second
            assert host.poll(second) is JobAction.WAIT
    # The clock is corrected to about 10:00 on the day of the first run.
    assert host.poll(THREE_AM + 7 * 3600 + set_after_s % DAY) is JobAction.WAIT
    assert host.poll(THREE_AM + DAY) is JobAction.RUN
    assert host.run_times == [THREE_AM, THREE_AM + DAY]


def test_missed_run_is_caught_up_once_the_clock_is_set() -> None:
    host = Host(DAILY, anchor=THREE_AM)
    assert host.poll(9.0) is JobAction.WAIT
    assert host.poll(THREE_AM + DAY + 60) is JobAction.RUN


def test_job_loaded_before_the_clock_is_set_has_no_missed_run() -> None:
    host = Host(DAILY, anchor=12.0)
    assert host.poll(THREE_AM + 3600) is JobAction.WAIT
    assert host.poll(THREE_AM + DAY) is JobAction.RUN


@pytest.mark.parametrize("jump_s", [DAY + 3600, 300 * DAY, 3000 * DAY])
def test_schedule_survives_a_clock_jump_forward_and_back(jump_s: float) -> None:
    """The jump causes at most one extra run."""
    host = Host(DAILY, anchor=THREE_AM)
    host.poll(THREE_AM + 3600 + jump_s)
    assert len(host.run_times) <= 1
    host.run_times.clear()
    # The clock is corrected. Over the next four days, the daily runs resume.
    for hour in range(1, 24 * 4):
        host.behind_s = (hour - 1) * 3600.0
        host.poll(THREE_AM + hour * 3600)
    assert host.run_times[-2:] == [THREE_AM + 2 * DAY, THREE_AM + 3 * DAY]
    assert len(host.run_times) == len(set(host.run_times)) <= 3


def test_setting_the_clock_back_an_hour_does_not_repeat_a_run() -> None:
    host = Host(DAILY, anchor=THREE_AM - DAY)
    for minute in range(10):
        host.poll(THREE_AM + minute * 60)
    for minute in range(120):
        host.behind_s = minute * 60.0
        host.poll(THREE_AM - 3000 + minute * 60)
    assert host.run_times == [THREE_AM]


@given(st.integers(-90, 60), st.integers(1, 45), st.integers(0, 2))
def test_due_run_executes_once_across_a_leader_failover(
    lost_at: int, gap_s: int, spread_s: int
) -> None:
    """Either the old or the new leader runs the job, regardless of when the failover happens.

    Host 0 fails `lost_at` seconds after the due time, and host 1 takes over `gap_s` later. A leader
    claims the run first, and the claim takes `spread_s` to reach the others. `claims` maps each
    host to the due time that it claimed and the time at which the others learn of it.
    """
    hosts, claims = (
        [Host(Schedule(every_s=DAY), THREE_AM - DAY) for _ in range(3)],
        dict[int, tuple[float, float]](),
    )
    for second in range(-100, 300):
        now = THREE_AM + second
        leader, since = (
            (0, -1000)
            if second < lost_at
            else (1, lost_at + gap_s)
            if second >= lost_at + gap_s
            else (None, lost_at)
        )
        for number, host in enumerate(hosts):
            if number == 0 and second >= lost_at:
                continue
            known = [
                due for by, (due, known_at) in claims.items() if by != number and known_at <= now
            ]
            leadership = JobLeadership(
                is_leader=leader == number,
                claimed_due_at=max(known, default=0.0),
                leader="" if leader is None else f"h{leader}",
                leader_tenure_s=float(second - since),
            )
            if (
                decide(
                    host.schedule,
                    host.history,
                    busy=False,
                    now=now,
                    jitter_s=0,
                    leadership=leadership,
                ).action
                is not JobAction.RUN
            ):
                host.poll(now, leadership)
            elif number not in claims:
                claims[number] = THREE_AM, now + spread_s  # Publish the claim before running.
            elif claims[number][1] <= now:
                host.poll(now, leadership)
    runs = sum(len(host.run_times) for host in hosts)
    assert runs == 1 or (runs == 0 and 0 < lost_at <= spread_s + 1), (
        "a run may be lost only if the leader fails just after claiming it"
    )


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["x" * 131_072], "an argument is 131072 bytes"),
        # The total is measured as JSON, in which these characters take six and two bytes.
        (["\u0436" * 40_000], "are 240004 bytes"),
        (['"' * 60_000] * 2, "are 240008 bytes"),
    ],
)
def test_oversized_arguments_are_rejected(args: list[str], message: str) -> None:
    """Both the kernel's limit and the size limit of a start request apply."""
    with pytest.raises(LimitError, match=message) as caught:
        check_arguments(args, "job x")
    assert caught.value.next  # The error suggests a next step.
    check_arguments(["x" * 90_000, "y" * 90_000], "job x")
