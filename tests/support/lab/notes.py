"""DESCRIBE ME."""

from __future__ import annotations

from tests.support.lab.databases import DATA
from tests.support.lab.lab import Lab


def read_note(lab: Lab, host: str) -> str:
    return lab.run(host, f"cat {DATA}/note").stdout


def write_note(lab: Lab, host: str, note: str) -> None:
    lab.feed(host, f"cat > {DATA}/note; chmod 666 {DATA}/note", note.encode())
