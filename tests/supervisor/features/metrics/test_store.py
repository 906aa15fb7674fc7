"""Tests of the fixed-size file that stores metrics.

The file has a circular buffer for each span (hour, day and week), with one row per time step.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from steadlib.errors import StorageError
from steadlib.limits import METRICS_ROW_MAX, SERVICES_MAX
from supervisor.features.metrics import store
from supervisor.features.metrics.core.rows import CELLS_MAX, find_cell, merge_sample
from supervisor.features.metrics.core.spans import (
    DAY,
    HOUR,
    SPANS,
    WEEK,
    Span,
    seconds_until_sample,
)
from supervisor.features.metrics.store import FILE_SIZE, add_sample, read_cells

NOON = 1_800_000_000.0  # This time is on a step boundary of every span.
WEB = "web.default"


def read_memory(path: Path, span: Span, wall: float) -> list[float | None]:
    """Return the memory series as displayed just after the minute that starts at `wall`."""
    return [
        cell.get("memory")
        for cell in read_cells(path, span, span.get_visible_steps(wall + 65), WEB)
    ]


def test_step_sums_counters_and_keeps_peak_memory(tmp_path: Path) -> None:
    path = tmp_path / "figures"
    for minute, used in enumerate((5, 9, 7)):
        add_sample(
            path,
            NOON + 60 * minute,
            {WEB: {"memory": used, "restarts": 1}, "db.default": {"memory": 100}},
        )
    assert read_memory(path, HOUR, NOON + 120)[-4:] == [None, 5, 9, 7]
    for span in (DAY, WEEK):
        assert read_cells(path, span, span.get_visible_steps(NOON + 185), WEB)[-2:] == [
            {},
            {"memory": 9, "restarts": 3},
        ]


def test_file_size_is_constant_and_old_samples_expire(tmp_path: Path) -> None:
    path = tmp_path / "figures"
    for hours in range(0, 9 * 24, 2):
        add_sample(
            path,
            NOON + 3600 * hours,
            {WEB: {"memory": hours}, f"gone-{hours}.default": {"memory": 1}},
        )
        assert path.stat().st_size == FILE_SIZE
    assert path.stat().st_blocks * 512 >= FILE_SIZE, "the file must be preallocated"
    # The last sample is from hour 214. The week holds 84 two-hour steps, so it starts at hour 48.
    assert read_memory(path, WEEK, NOON + 3600 * 214) == list(range(48, 216, 2))
    assert read_memory(path, HOUR, NOON + 3600 * 215) == [None] * 60


@pytest.mark.parametrize("jump_s", [10 * 365 * 86_400, -86_400, -NOON - 5])
def test_temporary_clock_jump_loses_only_one_step(tmp_path: Path, jump_s: float) -> None:
    """The misdated sample overwrites one row of the circular buffer, which held the first
    minute.
    """
    path = tmp_path / "figures"
    for minute in range(3):
        add_sample(path, NOON + 60 * minute, {WEB: {"memory": 1}})
    add_sample(path, NOON + jump_s, {WEB: {"memory": 2}})
    add_sample(path, NOON + 180, {WEB: {"memory": 1}})
    assert read_memory(path, HOUR, NOON + 180)[-4:] == [None, 1, 1, 1]


def test_corruption_loses_only_the_affected_rows(tmp_path: Path) -> None:
    path = tmp_path / "figures"
    for minute in range(3):
        add_sample(path, NOON + 60 * minute, {WEB: {"memory": 1}})
    # Corrupt a byte in the second row, and cut the file off just after the third.
    with path.open("r+b") as file:
        file.seek(METRICS_ROW_MAX + 31)
        file.write(b"\x42")
        file.truncate(3 * METRICS_ROW_MAX + 5)
    assert read_memory(path, HOUR, NOON + 120)[-3:] == [1, None, 1]
    add_sample(path, NOON + 180, {WEB: {"memory": 1}})
    assert (read_memory(path, HOUR, NOON + 180)[-4:], path.stat().st_size) == (
        [1, None, 1, 1],
        FILE_SIZE,
    )


def test_file_is_not_allocated_on_a_nearly_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    add_sample(tmp_path / "earlier", NOON, {})
    monkeypatch.setattr(store, "MIN_FREE_BYTES", 1 << 62)
    with pytest.raises(StorageError, match="no space left"):
        add_sample(tmp_path / "new", NOON, {})
    assert (tmp_path / "new").stat().st_size == 0
    add_sample(tmp_path / "earlier", NOON, {WEB: {"memory": 1}})
    assert read_memory(tmp_path / "earlier", HOUR, NOON)[-1] == 1


def test_row_fits_the_service_limit_and_drops_excess_entries() -> None:
    row = merge_sample(
        b"", step=7, sample={f"s{number}.default": {"memory": number} for number in range(1000)}
    )
    assert len(row) <= METRICS_ROW_MAX
    assert find_cell(row, step=7, subject=f"s{SERVICES_MAX + 2}.default") == {
        "memory": SERVICES_MAX + 2
    }
    assert find_cell(row, step=7, subject=f"s{CELLS_MAX}.default") == {}


def test_span_lengths_match_their_names_and_sampling_aligns_to_the_minute() -> None:
    assert {name: span.steps * span.step_s for name, span in SPANS.items()} == {
        "hour": 3600,
        "day": 86_400,
        "week": 604_800,
    }
    # A sample is taken 0.5 s after the next full minute.
    assert [seconds_until_sample(NOON + second) for second in (0.5, 0.25, 45)] == [60, 60.25, 15.5]
