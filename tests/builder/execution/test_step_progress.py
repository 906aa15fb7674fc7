"""A running build step shows its latest output."""

import io
import sys
from contextlib import closing

import pytest

from builder.execution.process import Log
from builder.execution.reporter import Reporter
from steadlib.cli import live_line
from tests.support.waiting import until


@pytest.mark.parametrize("is_terminal", [True, False])
def test_a_running_step_shows_its_last_line(tmp_path, monkeypatch, is_terminal) -> None:
    monkeypatch.setattr(sys, "stderr", stream := io.StringIO())
    monkeypatch.setattr("builder.execution.reporter.supports_color", lambda _: is_terminal)
    monkeypatch.setattr(live_line, "QUIET_PERIOD_S", 0)
    reporter = Reporter()
    with closing(Log(tmp_path / "log")) as log:
        reporter.tee(log).write(b"earlier\n\x1b[1mSTEP\x1b[0m 2: https://ann:hidden@example.com\n")
        reporter.begin("buildah")
        try:
            until("the line is shown", lambda: "STEP 2" in stream.getvalue())
        finally:
            reporter.end(ok=True)
    assert "hidden" not in stream.getvalue()
    assert ("\x1b" in stream.getvalue()) == is_terminal
