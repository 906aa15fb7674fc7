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
    term, _, text = _read(var_dir / REQUEST_NAME).partition("\n")
    return text if term == str(token) else None


def discard_request(var_dir: Path) -> None:
    (var_dir / REQUEST_NAME).unlink(missing_ok=True)


def write_recorded(var_dir: Path, note: Note) -> None:
    content = f"{note.token}\n{note.text}"
    if _read(var_dir / RECORDED_NAME) != content:
        write_atomic(var_dir / RECORDED_NAME, content.encode(), durable=False)


def _read(path: Path) -> str:
    """Return a file's text, or an empty string if it is missing, too long or not text."""
    try:
        # The directory belongs to the service, which must not make the supervisor read other files.
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        with open(descriptor, "rb", buffering=0) as file:
            content = file.read(NOTE_MAX + 1) or b""
        return content.decode() if len(content) <= NOTE_MAX else ""
    except OSError, UnicodeDecodeError:
        return ""
