"""Tests for the log command and the log excerpt that failure messages contain."""

from __future__ import annotations

from pathlib import Path

import pytest

from supervisor.model.messages.logs import LogQuery
from supervisor.service.logs.query import LogReader, find_logs, suggest_log_command
from supervisor.service.run.hook_runner import HOOK_LINE_MAX, shorten_line


@pytest.mark.parametrize(
    ("hook", "option"),
    [
        *((hook, f"--hook {hook}") for hook in ("reconfigure", "file-updated", "health-check")),
        ("ready", "--hook ready"),
        # `--failed` shows the last failed start, which includes a failed init hook.
        ("init", "--failed"),
        # It is also the fallback if no known hook has failed.
        ("", "--failed"),
        ("strange", "--failed"),
    ],
)
def test_suggested_command_selects_log_of_failed_hook(hook: str, option: str) -> None:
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
