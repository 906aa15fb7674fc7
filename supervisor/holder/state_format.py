"""The format of a state directory whose ring is or has been locked.

It is stored in a marker that looks like a process record, because every version of Stead checks the
format of those records before it starts or takes over.
"""

from __future__ import annotations

import os
from typing import Final

STATE_FORMAT: Final = 2
MARKER_NAME: Final = "locked-ring._format.json"
MARKER_CONTENT: Final = b'{"format": %d}\n' % STATE_FORMAT


def get_marker_path(state_dir: str) -> str:
    return f"{state_dir}/held/{MARKER_NAME}"


def is_marked(state_dir: str) -> bool:
    return os.path.lexists(get_marker_path(state_dir))
