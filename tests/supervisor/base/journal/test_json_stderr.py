"""`sup run --json-logs`: every line on the terminal is one JSON object.

The key `because` holds the message, and `at` holds the timestamp.
"""

from __future__ import annotations

import json
import os
import select
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from supervisor.base.journal.json_stderr import JsonLines
from supervisor.base.journal.writer import Journal, format_json_line

# speak_json() switches stderr to JSON. Calling it twice must not wrap the output twice.
SCRIPT = """
import asyncio, logging, sys, warnings
from pathlib import Path
from supervisor.base.journal.writer import Journal
from supervisor.base.journal.json_stderr import speak_json
speak_json()
speak_json()
Journal(Path(sys.argv[1]), echo=sys.stderr, json_lines=True).write("service", "web", "crashed\\nbadly", state="backoff", pid=7)
print("supervisor: the holder is lost", file=sys.stderr, flush=True)
print("half ", end="", file=sys.stderr)
print("a line", file=sys.stderr)
logging.getLogger("asyncio").error("Task exception was never retrieved")
warnings.warn("old", DeprecationWarning, stacklevel=1)
raise RuntimeError("a bug\\nof two lines")
"""  # noqa: E501


def test_all_stderr_output_is_json_lines(tmp_path: Path) -> None:
    """This covers journal entries, print() calls, library logs and tracebacks."""
    result = subprocess.run(
        [sys.executable, "-W", "default", "-c", SCRIPT, str(tmp_path / "journal")],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    lines = [json.loads(line) for line in result.stderr.splitlines()]
    assert all({"at", "level", "topic", "because"} <= set(line) for line in lines)
    assert (lines[0]["level"], lines[0]["topic"], lines[0]["because"]) == (
        "warning",
        "web",
        "crashed\nbadly",
    )
    assert (lines[0]["kind"], lines[0]["state"], lines[0]["pid"]) == ("service", "backoff", 7)
    messages = [line["because"] for line in lines]
    assert messages[1:4] == [
        "the holder is lost",
        "half a line",
        "Task exception was never retrieved",
    ]
    assert any("DeprecationWarning" in message for message in messages)
    assert messages[-1] == "bug: RuntimeError: a bug\nof two lines"
    assert "Traceback" in lines[-1]["traceback"]


@given(
    st.text(max_size=9000),
    st.text(max_size=9000),
    st.dictionaries(st.sampled_from(["pid", "effects", "why"]), st.text(max_size=5000)),
)
def test_line_is_valid_json_and_fits_an_atomic_pipe_write(
    topic: str, message: str, data: dict[str, str]
) -> None:
    """A partially written line would break the log consumer's parser."""
    line = format_json_line("2026-01-01T00:00:00Z", "info", topic, message, **data)
    assert len(line.encode(errors="replace")) < select.PIPE_BUF
    assert "\n" not in line
    assert json.loads(line)["level"] == "info"


def test_terminal_control_characters_are_escaped() -> None:
    """A message may quote untrusted input. Printable non-ASCII text is preserved."""
    line = format_json_line("2026-01-01T00:00:00Z", "info", "web", "grün \x9b2J \x1b[2J \x7f")
    assert line.isprintable()
    assert "grün" in line
    assert json.loads(line)["because"] == "grün \x9b2J \x1b[2J \x7f"


def test_json_logs_do_not_change_the_journal_file(tmp_path: Path) -> None:
    read_end, write_end = os.pipe()
    with os.fdopen(read_end) as reader, os.fdopen(write_end, "w") as writer:
        for name, json_lines in (("plain", False), ("json", True)):
            Journal(tmp_path / name, echo=writer, json_lines=json_lines).write(
                "spec", "web", "its spec is new", level="warning"
            )
        writer.close()
        first, second = reader.read().splitlines()
    assert first == "web: its spec is new"
    assert json.loads(second)["level"] == "warning"
    plain, other = (json.loads((tmp_path / name).read_text()) for name in ("plain", "json"))
    assert {**plain, "at": ""} == {**other, "at": ""}
    assert set(plain) == {"at", "kind", "subject", "because"}


def test_long_unterminated_output_is_flushed() -> None:
    read_end, write_end = os.pipe()
    with os.fdopen(read_end) as reader, os.fdopen(write_end, "w") as writer:
        lines = JsonLines(writer)
        for _ in range(65):  # 65 KiB without a newline exceeds the line limit.
            lines.write("x" * 1024)
        writer.close()
        assert len(reader.read().splitlines()) == 1


@pytest.mark.parametrize(
    ("line", "topic", "message"),
    [
        ("supervisor: gone", "supervisor", "gone"),
        ("Traceback (most recent): x", "supervisor", "Traceback (most recent): x"),
    ],
)
def test_only_a_single_lowercase_prefix_becomes_the_topic(
    line: str, topic: str, message: str
) -> None:
    read_end, write_end = os.pipe()
    with os.fdopen(read_end) as reader, os.fdopen(write_end, "w") as writer:
        JsonLines(writer).write(f"{line}\n")
        writer.close()
        record = json.loads(reader.read())
    assert (record["topic"], record["because"]) == (topic, message)


def test_holder_logs_json_if_the_supervisor_does(tmp_path: Path) -> None:
    """Messages that the holder (the supervisor's parent process) logs at startup must also be
    JSON.
    """
    holder = [
        sys.executable,
        "-P",
        "-m",
        "supervisor.holder.main",
        "--state",
        "/dev/null/no",
        "--supervisor",
        sys.executable,
    ]
    for extra_args, is_json in ([], False), (["--json-logs"], True):
        result = subprocess.run(
            [*holder, *extra_args],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
            cwd=tmp_path,
        )
        assert result.returncode == 9  # A storage error: the state directory is unusable.
        (line,) = result.stderr.splitlines()
        if is_json:
            record = json.loads(line)
            assert (record["level"], record["topic"]) == ("warning", "holder")
            assert "/dev/null" in record["because"]
        else:
            assert line.startswith("stead holder: ")
