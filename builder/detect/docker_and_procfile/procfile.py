"""Parse a Procfile."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from builder.detect.unread import Unread

ENTRY: Final = re.compile(r"([A-Za-z0-9_-]+)\s*:[ \t]*(.+)")
SHELL_TOKEN: Final = re.compile(
    r"""\\.|'[^']*'|"(?:[^"\\]|\\.)*"|(?P<comment>(?<!\S)#)|(?P<unclosed>['"]|\\$)"""
)


class Procfile(Struct, frozen=True):
    """The shell commands of a Procfile without their comments, keyed by process name."""

    processes: Mapping[str, str]
    unread: tuple[Unread, ...]


def parse_procfile(text: str) -> Procfile:
    processes: dict[str, str] = {}
    unread: list[Unread] = []
    for number, line in enumerate(map(str.strip, text.split("\n")), 1):
        if not line or line.startswith(("#", "//")):
            continue
        entry = ENTRY.fullmatch(line)
        try:
            if entry and (command := strip_comment(entry[2])):
                processes[entry[1]] = command
            else:
                unread.append(Unread(f"line {number}", "is not NAME: COMMAND"))
        except ValueError as error:
            unread.append(Unread(f"line {number}", str(error)))
    return Procfile(processes, tuple(unread))


def strip_comment(command: str) -> str:
    """Return a line of shell code without its comment. Raise ValueError if it is incomplete."""
    for token in SHELL_TOKEN.finditer(command):
        if token["comment"]:
            return command[: token.start()].rstrip()
        if token["unclosed"]:
            raise ValueError("has an unclosed quote or ends with a backslash")
    return command
