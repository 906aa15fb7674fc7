"""Describe the parts of a file that its parser did not understand."""

from __future__ import annotations

from msgspec import Struct


class Unread(Struct, frozen=True):
    """A skipped part of a file. `place` is a line ("line 3") or a key ("services.web.ports")."""

    place: str
    reason: str

    def __str__(self) -> str:
        return f"{self.place}: {self.reason}"
