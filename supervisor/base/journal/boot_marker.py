"""Detect that the host went down without stopping its services.

The file `boot-id` next to the journal holds the kernel's boot ID while services may be running. A
clean shutdown removes the file, so a file from an earlier boot indicates a power failure or a host
crash.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from steadlib.errors import SteadError
from steadlib.files import write_atomic
from supervisor.base.journal.history import SUPERVISOR_SUBJECT
from supervisor.base.journal.writer import Journal


def record_start(journal: Journal, boot_id: str) -> bool:
    """Store the boot ID. If the previous boot had no clean shutdown, log that and return True."""
    marker = _marker_path(journal)
    previous_id = ""
    with suppress(OSError):
        previous_id = marker.read_text(errors="replace")
    if previous_id == boot_id:
        return False
    if previous_id:
        message = (
            "the host did not shut down cleanly (for example, a power failure); "
            "the preceding log lines may be incomplete"
        )
        journal.write("supervisor", SUPERVISOR_SUBJECT, message, level="warning")
    with suppress(SteadError, OSError):  # A full disk must not prevent services from starting.
        write_atomic(marker, boot_id.encode(), mode=0o600)
    return bool(previous_id)


def record_shutdown(journal: Journal) -> None:
    with suppress(OSError):
        _marker_path(journal).unlink()


def _marker_path(journal: Journal) -> Path:
    return journal.path.with_name("boot-id")
