"""Encode the metrics of one time step as a binary row.

A row contains one cell for each subject, which is the host, the ring or a service group:

    row    CRC-32 of the remaining bytes, step number, cell count, cells
    cell   8-byte hash of the subject's name, then FIELDS as floats (NaN if not measured)

Each row is self-contained. Corruption therefore affects only that row, there is no index of
subjects that could be lost, and an unloaded service disappears with its last row. Any change to
this format requires a new file name.
"""

from __future__ import annotations

import math
import struct
import zlib
from collections.abc import Callable, Iterator, Mapping
from hashlib import blake2b
from itertools import islice
from operator import add
from typing import Final

from steadlib.limits import METRICS_ROW_MAX

Cell = Mapping[str, float]  # The keys are the names in FIELDS.
HOST: Final = "host"  # HOST and RING cannot collide with service groups, whose names contain a dot.
RING: Final = "ring"
# For each field, the function that merges two samples within one step. `seconds` is the time that
# the samples cover, `processor_s` is CPU time, and `waited_s` is the total latency of `requests`.
FIELDS: Final[Mapping[str, Callable[[float, float], float]]] = {
    "seconds": add,
    "processor_s": add,
    "memory": max,
    "disk": max,
    "restarts": add,
    "requests": add,
    "errors": add,
    "waited_s": add,
    "serving": min,
    "failing": max,
    "unreachable": max,
}
CHECKSUM: Final = struct.Struct("<I")
HEADER: Final = struct.Struct("<qH")
CELL: Final = struct.Struct(f"<8s{len(FIELDS)}f")
CELLS_MAX: Final = (METRICS_ROW_MAX - CHECKSUM.size - HEADER.size) // CELL.size
VALUE_MAX: Final = 1e30  # This is safely below the largest 32-bit float.


def hash_subject(subject: str) -> bytes:
    return blake2b(subject.encode(), digest_size=8).digest()


def merge_sample(row: bytes, step: int, sample: Mapping[str, Cell]) -> bytes:
    """Return the row for `step` with a sample merged into it.

    If not all subjects fit, those that come first in the sample are kept.
    """
    existing = {key: _build_cell(values) for key, *values in _unpack_cells(row, step)}
    cells: dict[bytes, Cell] = {}
    for subject, cell in sample.items():
        key = hash_subject(subject)
        cells[key] = _merge_cells(existing.pop(key, {}), cell)
    cells.update(existing)
    packed = [
        CELL.pack(key, *(cell.get(name, math.nan) for name in FIELDS))
        for key, cell in islice(cells.items(), CELLS_MAX)
    ]
    payload = HEADER.pack(step, len(packed)) + b"".join(packed)
    return CHECKSUM.pack(zlib.crc32(payload)) + payload


def find_cell(row: bytes, step: int, subject: str) -> Cell:
    """Return a subject's cell from a row.

    The cell is empty if the row is corrupt, belongs to another step or lacks the subject.
    """
    subject_key = hash_subject(subject)
    for key, *values in _unpack_cells(row, step):
        if key == subject_key:
            return _build_cell(values)
    return {}


def _unpack_cells(row: bytes, step: int) -> Iterator[tuple[bytes, *tuple[float, ...]]]:
    begin = CHECKSUM.size + HEADER.size
    if len(row) < begin:
        return
    stored_step, count = HEADER.unpack_from(row, CHECKSUM.size)
    end = begin + count * CELL.size
    if stored_step != step or end > len(row):
        return
    (checksum,) = CHECKSUM.unpack_from(row)
    if checksum == zlib.crc32(row[CHECKSUM.size : end]):
        yield from CELL.iter_unpack(row[begin:end])


def _build_cell(values: list[float]) -> dict[str, float]:
    return {
        name: value for name, value in zip(FIELDS, values, strict=True) if not math.isnan(value)
    }


def _merge_cells(earlier: Cell, later: Cell) -> Cell:
    merged = dict(earlier)
    for name, value in later.items():
        combined = FIELDS[name](earlier[name], value) if name in earlier else value
        merged[name] = min(VALUE_MAX, combined)
    return merged
