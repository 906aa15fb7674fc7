"""Exchange the leader's note (see core/note.py) with its service, through two files in `var`.

The service writes a new note to REQUEST_NAME, and finds the recorded one in RECORDED_NAME. The
first line of both is the lease's token, so that nothing from an earlier term counts.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from steadlib.files import write_atomic
from supervisor.cluster.lease.core.note import NOTE_MAX, Note

RECORDED_NAME: Final = "leader-note"
REQUEST_NAME: Final = "leader-note.new"


def read_request(var_dir: Path, token: int) -> str | None:
    """Return the text that the service wants to have recorded in this term, if it is valid."""
    try:
        # The directory belongs to the service, which must not make the supervisor read other files.
        descriptor = os.open(var_dir / REQUEST_NAME, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        with open(descriptor, "rb", buffering=0) as file:
            content = file.read(NOTE_MAX + 1) or b""
        term, _, text = content.decode().partition("\n")
    except OSError, UnicodeDecodeError:
        return None
    return text if term == str(token) and len(content) <= NOTE_MAX else None


def write_recorded(var_dir: Path, note: Note) -> None:
    write_atomic(var_dir / RECORDED_NAME, f"{note.token}\n{note.text}".encode(), durable=False)
