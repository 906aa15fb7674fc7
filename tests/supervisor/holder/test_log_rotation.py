"""Tests for naming and pruning rotated log files."""

from __future__ import annotations

from pathlib import Path

import pytest

from supervisor.holder.log_rotation import (
    count_excess_files,
    list_rotated_files,
    parse_rotation_number,
    prune,
    rotate,
)


@pytest.mark.parametrize(
    ("sizes", "max_bytes", "max_files", "expected"),
    [
        ([], 0, 9, 0),
        ([5, 5, 5], 15, 9, 0),
        ([5, 5, 5], 14, 9, 1),
        ([1, 9, 1], 9, 9, 2),
        ([5, 5, 5], 4, 9, 3),
        ([0, 0, 0, 0], 0, 9, 0),
        ([1, 1, 1, 1], 99, 3, 1),
        ([9, 1, 1, 1], 3, 2, 2),
    ],
)
def test_oldest_files_are_pruned_to_meet_size_and_count_limits(
    sizes: list[int], max_bytes: int, max_files: int, expected: int
) -> None:
    """`sizes` lists the files oldest first, and `expected` is the number of files to delete."""
    assert count_excess_files(sizes, max_bytes, max_files) == expected


@pytest.mark.parametrize(
    ("name", "number"),
    [
        ("run.log.1", 1),
        ("run.log.10.gz", 10),
        ("run.log", None),
        ("run.log.fifo", None),
        ("run.log.1.gz.tmp", None),
        ("run.log.-1", None),
        ("run.log.²", None),
        ("run.log.", None),
        ("init.log.1", None),
        ("run.log." + "9" * 30, None),
    ],
)
def test_only_numbered_files_count_as_rotated_logs(name: str, number: int | None) -> None:
    """Pipes, partially compressed files, other logs and unrelated files are ignored."""
    assert parse_rotation_number(name, "run.log") == number


def test_rotation_numbers_increase_and_include_compressed_files(tmp_path: Path) -> None:
    """Files sort numerically, and the number of a compressed file is never reused."""
    log = tmp_path / "run.log"
    for name in ("run.log.9", "run.log.10.gz"):
        (tmp_path / name).write_text("x")
    log.write_text("now")
    rotate(str(log), max_bytes=1000)
    assert [(number, Path(path).name) for number, path in list_rotated_files(str(log))] == [
        (9, "run.log.9"),
        (10, "run.log.10.gz"),
        (11, "run.log.11"),
    ]
    rotate(str(log), max_bytes=1000)  # Rotating a missing log does nothing.
    prune(str(log), max_bytes=4)  # The two newest files have 1 + 3 bytes.
    assert [number for number, _ in list_rotated_files(str(log))] == [10, 11]
