"""Helpers that read and write the "note", the data file that backup tests save and restore."""

from __future__ import annotations

from tests.support.lab.databases import UPLOADS_DIR
from tests.support.lab.lab import Lab


def read_note(lab: Lab, host: str) -> str:
    return lab.run(host, f"cat {UPLOADS_DIR}/note").stdout


def write_note(lab: Lab, host: str, note: str) -> None:
    lab.run_checked(host, f"cat > {UPLOADS_DIR}/note; chmod 666 {UPLOADS_DIR}/note", note.encode())
