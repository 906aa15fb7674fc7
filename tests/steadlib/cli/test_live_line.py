"""Tests for the self-updating status line that is shown during long operations."""

from __future__ import annotations

import io
import sys
import time

import pytest

from steadlib.cli import console, live_line
from steadlib.cli.live_line import ERASE, LiveLine, show_still_running
from tests.support.waiting import until


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def use_terminal(monkeypatch: pytest.MonkeyPatch) -> Terminal:
    """Replace stderr with a fake terminal, and return that terminal."""
    stream = Terminal()
    monkeypatch.setattr(sys, "stderr", stream)
    monkeypatch.delenv("NO_COLOR", raising=False)
    monkeypatch.setenv("TERM", "xterm")
    return stream


def until_shown(stream: io.StringIO, text: str) -> None:
    until(
        f"{text!r} is shown",
        lambda: text in stream.getvalue(),
        retry_on=(),
        interval_s=0.01,
        details=stream.getvalue,
    )


def test_status_line_repeats_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = use_terminal(monkeypatch)
    monkeypatch.setattr(console.hint_rewriters, "messages", lambda text: f"{text} --env staging")
    line = LiveLine(lambda _: "paused: stead rollout resume web")
    line.start()
    try:
        until_shown(terminal, "stead rollout resume web --env staging")
    finally:
        line.stop()


def test_status_line_is_erased_before_a_message_is_printed(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = use_terminal(monkeypatch)
    line = LiveLine(lambda elapsed_s: f"build {elapsed_s} s")
    line.start()
    until_shown(terminal, "build 0 s")
    console.say("fetched")
    line.stop()
    console.say("built")
    assert terminal.getvalue().endswith(f"{ERASE}fetched\n{ERASE}built\n")


def test_only_the_outermost_slow_program_is_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = use_terminal(monkeypatch)
    monkeypatch.setattr(console, "last_message_s", time.monotonic())
    # A program that exits within the quiet period (the delay before the line appears) is not shown.
    with show_still_running("npm"):
        pass
    assert "npm" not in terminal.getvalue()
    monkeypatch.setattr(live_line, "QUIET_PERIOD_S", 0)
    with show_still_running("mvn"), show_still_running("java"):
        until_shown(terminal, "mvn is still running (0 s)")
    assert "java" not in terminal.getvalue()
    assert terminal.getvalue().endswith(ERASE)


def test_quiet_period_is_measured_from_the_last_message(monkeypatch: pytest.MonkeyPatch) -> None:
    """A long series of quick programs therefore shows the status line too."""
    terminal = use_terminal(monkeypatch)
    monkeypatch.setattr(console, "last_message_s", time.monotonic() - live_line.QUIET_PERIOD_S)
    with show_still_running("apt-get"):
        until_shown(terminal, "apt-get is still running (0 s)")


def test_status_line_is_repeated_at_intervals_without_a_terminal(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(sys, "stderr", stream := io.StringIO())
    monkeypatch.setattr(live_line, "QUIET_PERIOD_S", 0)
    with show_still_running("mvn"):
        until_shown(stream, "mvn is still running (0 s)\n")
    assert stream.getvalue() == "  mvn is still running (0 s)\n"
    monkeypatch.setattr(live_line, "REPEAT_PERIOD_S", 0.01)
    with show_still_running("npm"):
        until("the line is repeated", lambda: stream.getvalue().count("npm") > 1)
