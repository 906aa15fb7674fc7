"""Predict what a .dockerignore file excludes. The image builder applies the file itself."""

from __future__ import annotations

import posixpath
from collections.abc import Sequence
from fnmatch import fnmatchcase


def is_ignored(parts: Sequence[str], ignore_text: str) -> bool:
    """Return whether a path in the context is excluded. The last matching line decides."""
    for line in map(str.strip, reversed(ignore_text.splitlines())):
        pattern = posixpath.normpath(line.removeprefix("!").strip()).lstrip("/")
        if not line.startswith("#") and _matches_prefix(pattern.split("/"), parts):
            return not line.startswith("!")
    return False


def _matches_prefix(pattern: Sequence[str], parts: Sequence[str]) -> bool:
    if not pattern or not parts:
        return not pattern
    if pattern[0] == "**":
        return any(_matches_prefix(pattern[1:], parts[start:]) for start in range(len(parts)))
    return fnmatchcase(parts[0], pattern[0]) and _matches_prefix(pattern[1:], parts[1:])
