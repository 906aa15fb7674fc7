"""Tests for the log command and the log excerpt that failure messages contain."""

from __future__ import annotations

from pathlib import Path

import pytest

from steadlib.compat import legacy_text
from supervisor.model.messages.logs import LogQuery
from supervisor.service.logs.query import LogReader, find_logs, suggest_log_command
from supervisor.service.run.hook_runner import HOOK_LINE_MAX, shorten_line


@pytest.mark.parametrize(
    ("reason", "option"),
    [
        (
            "the reconfigure hook exited with code 1: line 3: unknown directive",
            "--hook reconfigure",
        ),
        ("the file-updated hook timed out after 60 s and was killed", "--hook file-updated"),
        ("the health-check hook exited with code 2", "--hook health-check"),
        ("the ready hook exited with code 1", "--hook ready"),
        # `--failed` shows the last failed start, which includes a failed init hook.
        ("the init hook exited with code 1", "--failed"),
        # It is also the fallback if the reason does not begin with a known hook.
        ("it exited with code 1: the reconfigure hook said so", "--failed"),
        ("the strange hook exited with code 1", "--failed"),
    ],
)
def test_suggested_command_selects_log_of_failed_hook(reason: str, option: str) -> None:
    _, hook = legacy_text.parse_config_failure(f"version 2 failed on web1: {reason}", 2)
    assert suggest_log_command("web", hook) == f"stead svc logs web {option}"


def test_shortened_line_keeps_its_beginning_and_end() -> None:
    line = (
        f"parsing [haproxy.cfg:21] : 'http-response' expects {', '.join(map(str, range(400)))} but "
        "got 'add-headr'"
    )
    shortened = shorten_line(line)
    assert len(shortened) <= HOOK_LINE_MAX
    assert shortened.startswith("parsing [haproxy.cfg:21] : 'http-response'")
    assert shortened.endswith("but got 'add-headr'")
    assert shorten_line("short") == "short"


def test_following_a_quiet_service_shows_the_first_line_of_its_worker(tmp_path: Path) -> None:
    for name in ("run", "hooks/process-worker"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    query = LogQuery(follow=True, most=5, with_processes=True)
    logs, _ = find_logs(tmp_path / "logs", query)
    blocks = LogReader(logs, query, whole_lines=False).blocks()
    assert not next(blocks).lines
    (tmp_path / "logs").mkdir()
    (tmp_path / "logs/process-worker.log").write_text("2026-01-31T12:00:00.000Z task\n")
    assert [(line.stream, line.text) for line in next(blocks).lines] == [("process-worker", "task")]
