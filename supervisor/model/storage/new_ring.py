"""A marker file that `stead aws bootstrap` writes when this host creates a new ring.

A supervisor that joins one normally waits to learn which releases the other hosts run. In a new
ring, no other host can have a last good state, so there is nothing to wait for. The supervisor
consumes the marker on its next start. An old marker is ignored, because other hosts may have joined
the ring since it was written.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from steadlib.files import make_dirs, read_optional, translate_os_errors, write_atomic
from steadlib.limits import FIRST_JOIN_WAIT_S, TOML_MAX

FILE: Final = "created-ring"  # The file contains the Unix time at which the ring was created.


def write_new_ring_marker(sup_dir: Path, now_s: float) -> None:
    make_dirs(sup_dir)
    write_atomic(sup_dir / FILE, f"{now_s:.0f}\n".encode())


def consume_new_ring_marker(sup_dir: Path, now_s: float) -> bool:
    """Remove the marker and return whether this host has just created its ring.

    Raise StorageError if the marker cannot be read or removed.
    """
    path = sup_dir / FILE
    data = read_optional(path, limit=TOML_MAX)
    if data is None:
        return False
    with translate_os_errors(path):
        path.unlink(missing_ok=True)
    text = data.strip()
    return text.isdigit() and abs(now_s - int(text)) <= FIRST_JOIN_WAIT_S
