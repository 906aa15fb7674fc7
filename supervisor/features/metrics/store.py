"""Store a host's metrics in a file with one row per time step of each retention period.

The file is preallocated, so recording continues when the disk fills up. It is not allocated on a
disk that is already nearly full. Writes are not fsynced, because the checksum detects a row that
was torn by a power failure.

These functions block, so call them in a thread.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from steadlib.errors import NotFoundError
from steadlib.files import build_no_space_error, open_regular, translate_os_errors
from steadlib.limits import METRICS_ROW_MAX, MIB
from supervisor.features.metrics.core.rows import Cell, find_cell, merge_sample
from supervisor.features.metrics.core.spans import SLOT_COUNT, SPANS, Span

# The free disk space required to allocate the file. Any less is left for the services.
MIN_FREE_BYTES: Final = 32 * MIB
FILE_SIZE: Final = SLOT_COUNT * METRICS_ROW_MAX


def add_sample(path: Path, unix_time: float, sample: Mapping[str, Cell]) -> None:
    """Merge a sample into the rows for the Unix time `unix_time`. Raise StorageError on failure."""
    with translate_os_errors(path):
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            if os.fstat(fd).st_size != FILE_SIZE:
                _allocate(path, fd)
            for span in SPANS.values():
                step = span.step_at(unix_time)
                offset = span.get_slot(step) * METRICS_ROW_MAX
                row = os.pread(fd, METRICS_ROW_MAX, offset)
                os.pwrite(fd, merge_sample(row, step, sample), offset)
        finally:
            os.close(fd)


def _allocate(path: Path, fd: int) -> None:
    disk = os.fstatvfs(fd)
    if disk.f_bavail * disk.f_frsize < MIN_FREE_BYTES:
        raise build_no_space_error(path, OSError(errno.ENOSPC, "nearly full"))
    os.posix_fallocate(fd, 0, FILE_SIZE)
    os.ftruncate(fd, FILE_SIZE)


def read_cells(path: Path, span: Span, steps: range, subject: str) -> list[Cell]:
    """Return a subject's cell for each step, with an empty cell where there is no data.

    Raise StorageError if reading fails, or FormatError if `path` is not a regular file.
    """
    try:
        with open_regular(path) as file:
            return [
                find_cell(
                    os.pread(file.fileno(), METRICS_ROW_MAX, span.get_slot(step) * METRICS_ROW_MAX),
                    step,
                    subject,
                )
                for step in steps
            ]
    except NotFoundError:
        return [{} for _ in steps]
