"""What is done about a job's next run, and what is remembered of the others."""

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

EVERY = Schedule(every_s=60)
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
def test_a_rendered_book_parses_to_itself(book: JobHistory) -> None:
    assert JobHistory.parse(book.render(), thing="it") == book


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
def test_what_is_no_book_is_refused(text: str) -> None:
    with pytest.raises(FormatError):
        JobHistory.parse(text, thing="it")


def test_an_outcome_of_a_later_version_costs_no_other_run_and_no_place_in_the_schedule() -> None:
    """After a downgrade; and a run whose outcome is not known here is not run again."""
    book = JobHistory(
        anchor=5.0,
        runs=(Run(id="a", outcome=JobOutcome.OK), Run(id="b", outcome=JobOutcome.FAILED, code=3)),
    )
    read = JobHistory.parse(book.render().replace('"failed"', '"postponed"'), thing="it")
    assert read == book.update_run("b", outcome=JobOutcome.UNKNOWN)


@pytest.mark.parametrize(
    ("overlap", "now", "busy", "queued", "jitter_s", "act", "at"),
    [
        (Overlap.SKIP, 159, False, 0, 0, JobAction.WAIT, 160),
        (Overlap.SKIP, 160, False, 0, 0, JobAction.RUN, 160),
        (Overlap.SKIP, 160, False, 0, 5, JobAction.WAIT, 165),
        (Overlap.SKIP, 165, False, 0, 5, JobAction.RUN, 160),
        (Overlap.SKIP, 160, True, 0, 0, JobAction.SKIP, 160),
        (Overlap.QUEUE, 160, True, 0, 0, JobAction.QUEUE, 160),
        (Overlap.QUEUE, 220, True, 160, 0, JobAction.SKIP, 160),
        (Overlap.QUEUE, 150, False, 140, 0, JobAction.RUN, 140),
        (Overlap.REPLACE, 160, True, 0, 0, JobAction.REPLACE, 160),
        (Overlap.SKIP, 20, False, 0, 0, JobAction.RESET_SCHEDULE, 20),
        (Overlap.SKIP, 90, False, 0, 0, JobAction.WAIT, 160),
    ],
)
def test_decide(
    overlap: Overlap,
    now: float,
    busy: bool,
    queued: float,
    jitter_s: float,
    act: JobAction,
    at: float,
) -> None:
    book = JobHistory(anchor=100, queued_due_at=queued)
    verdict = decide(replace(EVERY, overlap=overlap), book, busy=busy, now=now, jitter_s=jitter_s)
    assert (verdict.action, verdict.at) == (act, at)
    assert verdict.reason


def test_many_missed_runs_are_one() -> None:
    """A host that was down for a day runs what was due every minute once, and then in its beat
    again.
    """
    now, book = 100_000.0, JobHistory(anchor=100)
    verdict = decide(EVERY, book, busy=False, now=now, jitter_s=0)
    assert (verdict.action, "running once to catch up on missed runs" in verdict.reason) == (
        JobAction.RUN,
        True,
    )
    book = apply_verdict(EVERY, book, verdict, now)
    assert decide(EVERY, book, busy=False, now=now, jitter_s=0).action is JobAction.WAIT
    assert decide(EVERY, book, busy=False, now=now + 60, jitter_s=0).action is JobAction.RUN


@given(
    st.sampled_from(Overlap),
    st.lists(st.tuples(st.floats(0, 200), st.booleans()), min_size=1, max_size=30),
)
def test_no_time_is_due_twice_and_every_decision_moves_on(
    overlap: Overlap, steps: list[tuple[float, bool]]
) -> None:
    """Whatever the clock's steps and however long runs take: after what is decided has been seen
    to, the same moment asks for nothing more, but for one run that was queued.
    """
    schedule, book, now, begun = replace(EVERY, overlap=overlap), JobHistory(anchor=100), 100.0, []
    for step_s, busy in steps:
        now += step_s
        for _ in range(3):
            verdict = decide(schedule, book, busy=busy, now=now, jitter_s=0)
            if verdict.action is JobAction.WAIT:
                break
            book = apply_verdict(schedule, book, verdict, now)
            if verdict.action in (JobAction.RUN, JobAction.REPLACE):
                begun.append(verdict.at)
                busy = True
        else:
            raise AssertionError("it does not come to rest")
    assert len(begun) == len(set(begun))
    assert begun == sorted(begun)


@pytest.mark.parametrize(
    ("code", "signal", "wanted", "timed_out", "outcome", "passed_on"),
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
def test_how_a_run_ended(
    code: int | None,
    signal: int | None,
    wanted: bool,
    timed_out: bool,
    outcome: JobOutcome,
    passed_on: int,
) -> None:
    assert classify_exit(code, signal, should_run=wanted, timed_out=timed_out) is outcome
    run = Run(id="x", outcome=outcome, code=-1 if code is None else code, signal=signal or 0)
    assert exit_code(run) == passed_on


def test_what_never_began_has_its_own_exit_code() -> None:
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
def test_an_open_run_that_nobody_holds_is_begun_again_only_when_it_cannot_have_run(
    run: Run, outcome: JobOutcome
) -> None:
    assert recover_unfinished_run(run, "this")[0] is outcome


DAILY = Schedule(cron="0 3 * * *")
DAY = 86_400.0
THREE = 20_000 * DAY + 3 * 3600  # 03:00 of some day


class Host:
    """Looks at a schedule at each moment that it is told, as job.py does."""

    def __init__(self, schedule: Schedule, anchor: float) -> None:
        self.schedule, self.book, self.ran = schedule, JobHistory(anchor=anchor), list[float]()
        self.behind_s = 0.0

    def look(self, now: float, share: JobLeadership | None = None) -> JobAction:
        """At most one run for each look; it is over at once."""
        for _ in range(3):
            verdict = decide(
                self.schedule,
                self.book,
                busy=False,
                now=now,
                jitter_s=0,
                leadership=share,
                behind_s=self.behind_s,
            )
            self.book = apply_verdict(self.schedule, self.book, verdict, now)
            if verdict.action is JobAction.RUN:
                self.ran.append(now)
            if verdict.action in (JobAction.WAIT, JobAction.RUN):
                return verdict.action
        raise AssertionError("it does not come to rest")


@pytest.mark.parametrize("set_after_s", [30.0, 3 * DAY])
def test_a_clock_that_starts_in_1970_makes_nothing_due_again(set_after_s: float) -> None:
    """It ran at 03:00; at 10:00 the host restarts without a clock, and a network sets it, soon or
    much later.
    """
    host = Host(DAILY, THREE - DAY)
    assert host.look(THREE) is JobAction.RUN
    for second in (5.0, 20.0, 700.0, 2 * 3600.0):
        if second < set_after_s:
            host.behind_s = second
            assert host.look(second) is JobAction.WAIT
    assert host.look(THREE + 7 * 3600 + set_after_s % DAY) is JobAction.WAIT
    assert host.look(THREE + DAY) is JobAction.RUN
    assert host.ran == [THREE, THREE + DAY]


def test_what_was_missed_while_the_host_was_down_is_still_caught_up_when_its_clock_is_set() -> None:
    host = Host(DAILY, THREE)
    assert host.look(9.0) is JobAction.WAIT
    assert host.look(THREE + DAY + 60) is JobAction.RUN


def test_a_first_start_in_1970_is_no_missed_run() -> None:
    """A host that is set up before its clock: what was loaded then is due at its next time."""
    host = Host(DAILY, 12.0)
    assert host.look(THREE + 3600) is JobAction.WAIT
    assert host.look(THREE + DAY) is JobAction.RUN


@pytest.mark.parametrize("jump_s", [DAY + 3600, 300 * DAY, 3000 * DAY])
def test_a_clock_that_jumps_forward_and_back_stops_no_schedule(jump_s: float) -> None:
    """At most one run comes of the jump; after it the job is due each day as before."""
    host = Host(DAILY, THREE)
    host.look(THREE + 3600 + jump_s)
    assert len(host.ran) <= 1
    host.ran.clear()
    for hour in range(1, 24 * 4):
        host.behind_s = (hour - 1) * 3600.0
        host.look(THREE + hour * 3600)
    assert host.ran[-2:] == [THREE + 2 * DAY, THREE + 3 * DAY]
    assert len(host.ran) == len(set(host.ran)) <= 3


def test_an_hour_that_is_set_back_brings_no_second_run() -> None:
    host = Host(DAILY, THREE - DAY)
    for minute in range(10):
        host.look(THREE + minute * 60)
    for minute in range(120):
        host.behind_s = minute * 60.0
        host.look(THREE - 3000 + minute * 60)
    assert host.ran == [THREE]


@given(st.integers(-90, 60), st.integers(1, 45), st.integers(0, 2))
def test_each_run_that_is_due_has_one_leader(lost_at: int, gap_s: int, spread_s: int) -> None:
    """Whenever the leader is lost around the time of a run, and however long none leads: it is run
    by the old leader or by the next one.
    """
    hosts, taken = (
        [Host(Schedule(every_s=DAY), THREE - DAY) for _ in range(3)],
        dict[int, tuple[float, float]](),
    )
    for second in range(-100, 300):
        now = THREE + second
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
                due for by, (due, known_at) in taken.items() if by != number and known_at <= now
            ]
            share = JobLeadership(
                is_leader=leader == number,
                claimed_due_at=max(known, default=0.0),
                leader="" if leader is None else f"h{leader}",
                leader_tenure_s=float(second - since),
            )
            if (
                decide(
                    host.schedule, host.book, busy=False, now=now, jitter_s=0, leadership=share
                ).action
                is not JobAction.RUN
            ):
                host.look(now, share)
            elif number not in taken:
                taken[number] = THREE, now + spread_s  # first the others are told
            elif taken[number][1] <= now:
                host.look(now, share)
    runs = sum(len(host.ran) for host in hosts)
    assert runs == 1 or (runs == 0 and 0 < lost_at <= spread_s + 1), (
        "lost only with a leader that had just taken it"
    )


@pytest.mark.parametrize(
    ("args", "why"),
    [
        (["x" * 131_072], "an argument is 131072 bytes"),
        (["\u0436" * 40_000], "are 240004 bytes"),
        (['"' * 60_000] * 2, "are 240008 bytes"),
    ],
)
def test_arguments_that_no_process_can_have_are_refused(args: list[str], why: str) -> None:
    """By what the kernel takes, and by what the holder is sent."""
    with pytest.raises(LimitError, match=why) as caught:
        check_arguments(args, "job x")
    assert caught.value.next
    check_arguments(["x" * 90_000, "y" * 90_000], "job x")
