"""Keep versions of Stead that cannot read a locked ring's records away from a state directory.

Version 0.1.0 would take such records for corrupt files, and return to the state before the lock.
The only format that it checks, before an upgrade and at startup, is that of the process records.
The directory's format is therefore stored in a marker that looks like such a record.

Version 0.2.0 reads a locked ring's records, but refuses the marker too. A downgrade to that version
removes the marker.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

STATE_FORMAT: Final = 2
MARKER_NAME: Final = "locked-ring._format.json"
MARKER_CONTENT: Final = b'{"format": %d}\n' % STATE_FORMAT


def get_marker_path(state_dir: str) -> str:
    return f"{state_dir}/held/{MARKER_NAME}"


def is_marked(state_dir: str) -> bool:
    return os.path.lexists(get_marker_path(state_dir))


def reads_unmarked_state(version: str) -> bool:
    """Return whether a version that refuses the marker can read everything else."""
    return version.startswith("0.2.")


@contextmanager
def hide_marker(state_dir: str) -> Iterator[None]:
    """Move the marker aside until the context ends, which it never does after an exec."""
    path, hidden_path = get_marker_path(state_dir), f"{state_dir}/{MARKER_NAME}"
    os.rename(path, hidden_path)  # noqa: PTH104  Importing pathlib costs memory.
    try:
        yield
    finally:
        os.rename(hidden_path, path)  # noqa: PTH104
