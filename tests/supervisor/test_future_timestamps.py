"""Tests that data written while the clock was wrongly far ahead is not treated as the newest."""

from __future__ import annotations

import json
import os
from pathlib import Path

from hart.root import Root
from supervisor.base import clock
from supervisor.model.messages.logs import LogQuery
from supervisor.model.settings import Settings
from supervisor.service.jobs import job
from supervisor.service.jobs.job import JOB_HISTORIES_KEPT
from supervisor.service.logs import compress
from supervisor.service.logs.query import LogReader
from supervisor.service.logs.reader import read_last_output
from tests.support.supervisor.simulated_supervisor import simulated

DAY_S = 86_400
AHEAD_S = 200 * DAY_S


def write_log(path: Path, **offsets_s: float) -> Path:
    """Write one line per keyword argument, with a timestamp that many seconds from now."""
    path.write_text(
        "".join(
            f"{clock.format_timestamp(clock.wall() + offset_s)[:-1]}.000Z {text}\n"
            for text, offset_s in offsets_s.items()
        )
    )
    return path


def read_texts(logs: dict[str, Path], query: LogQuery) -> list[str]:
    return [line.text for block in LogReader(logs, query).blocks() for line in block.lines]


def test_merged_logs_do_not_sort_future_lines_last(tmp_path: Path) -> None:
    logs = {
        "run": write_log(tmp_path / "a.log", first=-DAY_S, ahead=AHEAD_S),
        "second": write_log(tmp_path / "b.log", recent=-20, newest=-10),
    }
    # `most` limits the result to the last lines.
    assert read_texts(logs, LogQuery(most=2)) == ["recent", "newest"]
    assert read_texts(logs, LogQuery(since=clock.wall() - 600)) == ["recent", "newest"]
    assert read_texts(logs, LogQuery()) == ["first", "ahead", "recent", "newest"]


def test_last_output_excludes_future_lines_of_earlier_process(tmp_path: Path) -> None:
    log = write_log(tmp_path / "run.log", ahead=AHEAD_S, earlier=-100, own=-5)
    assert read_last_output(log, since_s=clock.wall() - 10) == ["own"]


def test_a_rotated_log_from_the_future_is_compressed() -> None:
    assert compress.plan_compression([compress.File("init.log.1", AHEAD_S)], now=0).to_compress == [
        "init.log.1"
    ]


def test_why_command_with_since_omits_future_lines(tmp_path: Path) -> None:
    with simulated(root := Root(tmp_path)) as host:
        lines = [
            {
                "at": clock.format_timestamp(clock.wall() + offset_s),
                "kind": "service",
                "subject": "web",
                "because": reason,
            }
            for reason, offset_s in {"first": -DAY_S, "ahead": AHEAD_S, "recent": -10}.items()
        ]
        Settings(root=root).journal.write_text("".join(json.dumps(line) + "\n" for line in lines))
        assert [
            line["because"]
            for line in json.loads(host.stead("why", "web", "--since=10m", "--json").stdout)
        ] == ["recent"]


def test_new_job_history_is_kept_over_future_dated_ones(tmp_path: Path) -> None:
    # Fill the quota with future-dated histories, so that one more file forces a deletion.
    for number in range(JOB_HISTORIES_KEPT):
        (old := tmp_path / f"old-{number}.toml").touch()
        os.utime(old, (clock.wall() + AHEAD_S,) * 2)
    (tmp_path / "new.toml").touch()
    job.prune_histories(tmp_path, set())
    assert (tmp_path / "new.toml").exists()
