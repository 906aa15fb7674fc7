"""Tests for the depot's log, which writes one JSON object per line to stderr."""

from __future__ import annotations

import io
import json
import sys

import pytest

from depot.server import log


def test_line_keeps_unicode_and_escapes_control_characters() -> None:
    """Names must be searchable as written, but must not be able to control a terminal."""
    written = log.format_line(
        at_us=0, event="request", fields={"account": "Jürgen", "path": "/\x1b[2J\x9b\u2028\udc80"}
    )
    assert '"account": "Jürgen"' in written
    assert written.isprintable()
    assert json.loads(written) == {
        "at": "1970-01-01T00:00:00.000000Z",
        "event": "request",
        "account": "Jürgen",
        "path": "/\x1b[2J\x9b\u2028\udc80",
    }


def test_logging_resumes_after_a_write_error(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Lost lines are not redirected to stdout."""

    class Disk(io.StringIO):
        full = True

        def write(self, text: str) -> int:
            if self.full:
                raise OSError(28, "No space left on device")
            return super().write(text)

    disk = Disk()
    monkeypatch.setattr(sys, "stderr", disk)
    log.write_line("lost")
    disk.full = False
    log.write_line("kept")
    assert disk.getvalue() == "kept\n"
    monkeypatch.setattr(sys, "stderr", None)
    log.write_line("nobody reads this")
    assert capsys.readouterr().out == ""
