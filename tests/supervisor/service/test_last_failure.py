"""Tests for saving the output of a service's last failed start and summarizing its cause."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest

from supervisor.base.journal.redaction import Redactor
from supervisor.model.template_rendering.secrets import make_redactor
from supervisor.service.last_failure import (
    FAILED_START_MAX,
    append_failure_cause,
    extract_lines_since,
    save_failed_log,
    strip_supervisor_notes,
)

STARTED_AT = datetime(2026, 1, 31, 12, 0, 0, tzinfo=UTC).timestamp()
OLD, NEW = b"2026-01-31T11:59:59.999Z ", b"2026-01-31T12:00:00.001Z "


def test_only_complete_lines_since_start_are_extracted() -> None:
    data = OLD + b"before\nmore\n" + NEW + b"begun\nits rest\n" + NEW + b"end"
    assert (
        extract_lines_since(data, NEW.decode().strip(), is_truncated=False)
        == NEW + b"begun\nits rest\n" + NEW + b"end"
    )
    assert extract_lines_since(OLD + b"before\n", NEW.decode().strip(), is_truncated=False) == b""
    assert (
        extract_lines_since(
            # The first line of truncated data may be incomplete, so it is dropped.
            NEW + b"a part\n" + NEW + b"whole\n",
            NEW.decode().strip(),
            is_truncated=True,
        )
        == NEW + b"whole\n"
    )


def test_long_output_is_truncated_to_its_tail(tmp_path: Path) -> None:
    log = tmp_path / "run.log"
    log.write_bytes(OLD + b"before\n" + NEW + b"first\n")
    save_failed_log(
        tmp_path,
        "run",
        started_at=STARTED_AT,
        at=STARTED_AT + 1,
        release="t/web/1/2",
        reason="exited with code 3",
    )
    lines = (tmp_path / "failed.log").read_bytes().splitlines()
    assert lines == [b"2026-01-31T12:00:01.000Z # t/web/1/2: exited with code 3", NEW + b"first"]
    # Of about 1 MB of output, only the last complete lines are saved.
    log.write_bytes((NEW + b"x" * 1000 + b"\n") * 1000)
    save_failed_log(
        tmp_path,
        "run",
        started_at=STARTED_AT,
        at=STARTED_AT + 1,
        release="t/web/1/2",
        reason="killed",
    )
    saved = (tmp_path / "failed.log").read_bytes()
    assert b"killed; showing the last 64 KiB" in saved.splitlines()[0]
    assert len(saved) < FAILED_START_MAX + 200  # Allow for the header line.
    assert all(line.startswith(NEW) for line in saved.splitlines()[1:])


def test_reason_is_saved_even_without_output(tmp_path: Path) -> None:
    save_failed_log(
        tmp_path,
        "run",
        started_at=STARTED_AT,
        at=STARTED_AT,
        release="t/web/1/2",
        reason="could not be started",
    )
    assert (tmp_path / "failed.log").read_text().endswith("# t/web/1/2: could not be started\n")
    # A missing directory must not raise an error.
    save_failed_log(
        tmp_path / "none",
        "run",
        started_at=STARTED_AT,
        at=STARTED_AT,
        release="t/web/1/2",
        reason="no directory",
    )


@pytest.mark.parametrize(
    ("reason", "conflict", "lines", "expected"),
    [
        (
            "the process exited with code 1",
            "",
            ["Traceback:", "OSError: no such host"],
            "the process exited with code 1: OSError: no such host",
        ),
        (
            "the process exited with code 1",
            "port 80 is in use",
            ["EADDRINUSE"],
            "the process exited with code 1: port 80 is in use",
        ),
        (
            "the init hook exited with code 1: no disk",
            "",
            ["no disk"],
            "the init hook exited with code 1: no disk",
        ),
        ("it was not ready within 60 s", "", [], "it was not ready within 60 s"),
    ],
)
def test_failure_cause_is_appended_to_reason(
    reason: str, conflict: str, lines: list[str], expected: str
) -> None:
    """The cause is the port conflict, or else the last line of output. It is never repeated."""
    assert append_failure_cause(reason, conflict, lines) == expected


def test_supervisor_note_is_stripped_from_hook_output() -> None:
    lines = ["# a comment", "SyntaxError: invalid syntax", "# init exited with code 1, 15.53 s"]
    assert strip_supervisor_notes(lines, "init") == lines[:2]


def test_the_last_output_does_not_explain_an_oom_kill() -> None:
    assert (
        append_failure_cause("killed", conflict="", last_lines=["listening"], out_of_memory=True)
        == "killed"
    )


def test_the_password_of_a_secret_url_is_hidden_in_another_form_of_it() -> None:
    secret = "postgres://shop:hunter2@db/shop"
    service = SimpleNamespace(prepared=None, cfg=None, known_secret_texts=[secret])
    redact = make_redactor(service, Redactor())
    assert "hunter2" not in redact("cannot open postgresql+psycopg://shop:hunter2@db/shop")
