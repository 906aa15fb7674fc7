"""The line that says what runs: on a terminal only, and never in the way of a message."""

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


def on_terminal(monkeypatch: pytest.MonkeyPatch) -> Terminal:
    """Standard error is one from now on."""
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


def test_a_message_removes_the_line_first(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise it would begin in the middle of it."""
    terminal = on_terminal(monkeypatch)
    line = LiveLine(lambda elapsed_s: f"build {elapsed_s} s")
    line.start()
    until_shown(terminal, "build 0 s")
    console.say("fetched")
    line.stop()
    console.say("built")
    assert terminal.getvalue().endswith(f"{ERASE}fetched\n{ERASE}built\n")


def test_a_program_that_takes_long_is_shown_with_its_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Not a quick one, nor what runs inside of something that is shown already."""
    terminal = on_terminal(monkeypatch)
    monkeypatch.setattr(console, "last_message_s", time.monotonic())
    with show_still_running("npm"):
        pass
    assert "npm" not in terminal.getvalue()
    monkeypatch.setattr(live_line, "QUIET_PERIOD_S", 0)
    with show_still_running("mvn"), show_still_running("java"):
        until_shown(terminal, "mvn is still running (0 s)")
    assert "java" not in terminal.getvalue()
    assert terminal.getvalue().endswith(ERASE)


def test_programs_that_take_long_together_are_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    """The time since the last message counts, also before a program began."""
    terminal = on_terminal(monkeypatch)
    monkeypatch.setattr(console, "last_message_s", time.monotonic() - live_line.QUIET_PERIOD_S)
    with show_still_running("apt-get"):
        until_shown(terminal, "apt-get is still running (0 s)")


def test_a_log_has_the_line_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a terminal it is drawn again each second."""
    monkeypatch.setattr(sys, "stderr", stream := io.StringIO())
    monkeypatch.setattr(live_line, "QUIET_PERIOD_S", 0)
    with show_still_running("mvn"):
        until_shown(stream, "mvn is still running\n")
    assert stream.getvalue() == "  mvn is still running\n"
