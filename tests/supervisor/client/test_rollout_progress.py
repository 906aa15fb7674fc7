"""Tests of a rollout's progress output: one line per host, with details only when it is stuck."""

import os
import sys
import threading

import pytest

from steadlib.cli import console, live_line
from supervisor.base.control.progress import FleetEvent, GroupState, Progress, RolloutEvent
from supervisor.client import rollout_progress
from supervisor.client.progress_text import explain_wait, format_bar, format_lines
from supervisor.client.rollout_progress import show_progress
from tests.support.terminal import watch_program


def make_progress(host, finished, updating, **fields):
    """Build an event of a three-host rollout. `updating` maps hosts to their positions in it."""
    event = RolloutEvent(
        state="rolling",
        host=host,
        step="switching",
        finished=finished,
        total=3,
        updating=updating,
        **fields,
    )
    return Progress("any text", event)


def test_each_host_gets_one_line(capsys):
    with show_progress(console.say) as show:
        show("an ordinary message")
        show(Progress("paused: this text is misleading", RolloutEvent(state="preparing")))
        show(make_progress("web1", finished=0, updating={"web1": 1}, reason="draining"))
        show(make_progress("web1", finished=0, updating={"web1": 1}, in_health_check=True))
        show(make_progress("web2", finished=1, updating={"web2": 2, "web3": 3}))
        show(make_progress("web3", finished=2, updating={"web3": 3}))
    assert capsys.readouterr().err.splitlines() == [
        "an ordinary message",
        "web1: updating (1/3)",
        "web2: updating (2/3)",
        "web3: updating (3/3)",
    ]


def test_events_that_need_attention_are_printed_immediately(capsys):
    with show_progress(indent="  ") as show:
        show("an ordinary message")
        show(
            Progress(
                "rolling: web2 is unreachable",
                RolloutEvent(state="rolling", host="web2", can_skip=True),
            )
        )
        show(Progress("paused: paused by ann", RolloutEvent(state="paused")))
        show(Progress("one", RolloutEvent(state="turning back")))
        show(Progress("two", RolloutEvent(state="turning back", host="web1")))
    assert capsys.readouterr().err.splitlines() == [
        "  web2 is unreachable",
        "  paused: paused by ann",
        "  rolling back",
    ]


def test_a_long_wait_is_explained(monkeypatch):
    lines, has_printed = [], threading.Event()
    monkeypatch.setattr(rollout_progress, "REMINDER_DELAY_S", 0)
    monkeypatch.setattr(console, "say", lambda line: (lines.append(line), has_printed.set()))
    with show_progress() as show:
        show(
            Progress(
                "rolling: web1 is waiting: frozen",
                RolloutEvent(state="rolling", host="web1", step="prepared"),
            )
        )
        assert has_printed.wait(30)
    assert lines == ["web1 is waiting: frozen"]


def test_the_bar_shows_the_share_of_finished_hosts():
    event = RolloutEvent(
        state="rolling", host="web2", step="switching", in_health_check=True, finished=1, total=4
    )
    assert (
        format_bar(event, elapsed_s=12)
        == "[=====               ] 1/4 hosts, 12 s, web2: health checks"
    )


def test_a_terminal_gets_a_bar_that_is_erased_at_the_end(monkeypatch):
    written, has_drawn = [], threading.Event()
    monkeypatch.setattr(console, "supports_color", lambda _: True)
    monkeypatch.setattr(live_line, "write", lambda text: (written.append(text), has_drawn.set()))
    with show_progress() as show:
        show(make_progress("web2", finished=1, updating={"web2": 2}))
        assert has_drawn.wait(30)
    assert "] 1/3 hosts" in written[0]
    assert (written[-1], console.erase_sequence) == (live_line.ERASE, "")


def test_a_large_group_logs_one_line_for_each_tenth_of_its_hosts(capsys):
    with show_progress() as show:
        for position in range(1, 101):
            updating = {f"web{position}": position}
            event = RolloutEvent(state="rolling", updating=updating, total=100)
            show(Progress("any text", FleetEvent({"api": event})))
    assert len(capsys.readouterr().err.splitlines()) == 10


def test_a_wait_is_explained_by_the_group_that_is_awaited():
    groups = {
        "api": RolloutEvent(state=GroupState.QUEUED, detail="the symptom"),
        "db": RolloutEvent(state=GroupState.STARTING, detail="the cause"),
    }
    assert explain_wait(groups, "the summary").endswith("the cause")
    assert explain_wait({"api": groups["api"]}, "the summary") == "the summary"


def test_a_failure_is_logged_again_only_if_more_than_a_number_has_changed(capsys):
    with show_progress() as show:
        for detail in ("web1 crashed 2 times", "web1 crashed 3 times", "web2 crashed 3 times"):
            event = RolloutEvent(state=GroupState.FAILING, detail=detail)
            show(Progress("any text", FleetEvent({"api": event})))
    assert len(capsys.readouterr().err.splitlines()) == 2


def test_a_terminal_shows_the_busy_groups_of_a_large_fleet():
    groups = {f"idle{number}": RolloutEvent(state=GroupState.DONE) for number in range(50)}
    lines = format_lines(groups | {"busy": RolloutEvent(state="rolling")}, elapsed_s=1)
    assert len(lines) < 24
    assert any(line.startswith("busy") for line in lines)


LIVE_PROGRAM = """
import time
from steadlib.cli.console import say
from supervisor.base.control.progress import FleetEvent, Progress, RolloutEvent
from supervisor.client.rollout_progress import show_progress

event = RolloutEvent(state="queued", detail="long " * 40, total=3)
say("before")
with show_progress(say) as show:
    show(Progress("", FleetEvent({"api": event, "db": event})))
    time.sleep(1.2)
    show("between")
    time.sleep(1.2)
say("after")
"""


@pytest.mark.slow
def test_the_lines_of_the_groups_are_redrawn_in_place_and_erased():
    screens = [
        [line.split()[0] for line in screen.display if line.strip()]
        for _, screen in watch_program([sys.executable, "-c", LIVE_PROGRAM], 80, 24, os.environ)
    ]
    assert ["before", "between", "api", "db"] in screens
    assert screens[-1] == ["before", "between", "after"]
