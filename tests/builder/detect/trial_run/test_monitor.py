"""Tests for the monitor that observes a program inside the sandbox during a trial run."""

from __future__ import annotations

import itertools
import os
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from builder.detect.trial_run import inside
from builder.detect.trial_run.core.conclusions import CACHE_PATH
from builder.detect.trial_run.inside import (
    compute_cpu_wait,
    find_overwritten_files,
    read_cpu_waits,
    snapshot_data_files,
    uses_same_data,
)


@pytest.mark.parametrize(
    ("before", "now", "seconds"),
    [
        ({1: 2.0}, {1: 2.0}, 0.0),
        ({1: 2.0, 2: 1.0}, {1: 2.5, 2: 1.25}, 0.5),  # The processes waited concurrently.
        ({1: 2.0}, {3: 0.25}, 0.25),  # One process exited and another started.
        ({1: 2.0}, {}, 0.0),
    ],
)
def test_cpu_wait_is_computed_from_two_samples(
    before: dict[int, float], now: dict[int, float], seconds: float
) -> None:
    """A sample maps each thread ID to the total time that it has waited for a CPU."""
    assert compute_cpu_wait(before, now) == seconds


def test_timeout_is_extended_on_a_busy_machine(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The program gets a quarter of a CPU, so it may take four times as long."""
    clock, cpu_waits = itertools.count(), itertools.count(step=0.75)
    monkeypatch.setattr(
        inside,
        "time",
        SimpleNamespace(monotonic=lambda: float(next(clock)), sleep=lambda _seconds: None),
    )
    monkeypatch.setattr(inside, "read_cpu_waits", lambda: {7: next(cpu_waits)})
    timeout = inside.LoadAwareTimeout(2.0)
    # Each poll takes 1 s, of which 0.25 s counts, so the eighth poll reaches the 2 s limit.
    assert sum(1 for _ in iter(timeout.poll, False)) == 7
    assert (timeout.used_s, timeout.slowdown) == (2.0, 4.0)


def test_file_counts_as_overwritten_only_if_existing_content_changes(tmp_path: Path) -> None:
    """Appending is harmless, and SQLite supports writes from several processes."""
    versions = {
        "log.txt": (b"a", b"ab"),
        "state.json": (b"[1]", b"[1, 2]"),
        "same": (b"x", b"x"),
        "shop.db": (b"SQLite format 3\0a", b"SQLite format 3\0b"),
    }
    snapshots = []
    for index in (0, 1):
        for name, content in versions.items():
            (tmp_path / name).write_bytes(content[index])
        snapshots.append(snapshot_data_files({"data": [str(tmp_path)]}, modified_since=0.0))
    assert find_overwritten_files(*snapshots) == [str(tmp_path / "state.json")]


@pytest.mark.parametrize(
    ("first", "second", "shared"),
    [
        (["shop.db", "app/__pycache__/urls.pyc"], [], True),
        (["notes.json"], ["app/__pycache__/late.pyc"], False),
        (["notes.json"], ["more.json"], True),
        (["app/__pycache__/urls.pyc"], [], False),
    ],
)
def test_caches_are_ignored_when_checking_for_shared_data(
    first: list[str], second: list[str], shared: bool
) -> None:
    """Data is shared if the second instance also wrote some, or if all of it is in SQLite.

    `first` and `second` list the files that each instance wrote. Bytecode is not data.
    """
    # A snapshot maps each path to (size, hash, is_database).
    before, after = (
        {f"/tmp/data/{name}": (1, b"", name.endswith(".db")) for name in names}
        for names in (first, first + second)
    )
    assert (
        uses_same_data(before, after, {"data": ["/tmp/data"], "caches": CACHE_PATH.pattern})
        is shared
    )


def test_cpu_wait_is_read_for_all_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """The main thread of a Java program only waits for the other threads."""
    monkeypatch.setattr(inside, "list_pids", lambda: {os.getpid()})
    stop = threading.Event()
    thread = threading.Thread(target=stop.wait)
    thread.start()
    try:
        assert {os.getpid(), thread.native_id} <= read_cpu_waits().keys()
    finally:
        stop.set()
        thread.join()
