"""Decide which Compose files belong together, and record that in a plan.

The list in an existing plan takes precedence over COMPOSE_FILE in the user's shell, and that over
COMPOSE_FILE in .env. Without a list, Stead chooses, and asks if another choice is plausible.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec import Struct

from builder.detect.file_names import PRODUCTION_WORDS, split_words

COMPOSE_FILES: Final = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDE_FILE: Final = re.compile(r"(?:.*/)?(?:docker-)?compose\.override\.ya?ml")
RECORD: Final = re.compile(r"(?m)^# (COMPOSE_FILE|COMPOSE_PROFILES)=(.*?)\s*$")


class Selection(Struct, frozen=True):
    """The files that Compose merges, in order, and its active profiles."""

    paths: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()

    @classmethod
    def from_variables(cls, variables: Mapping[str, str]) -> Selection:
        separator = variables.get("COMPOSE_PATH_SEPARATOR") or ":"
        paths = filter(None, variables.get("COMPOSE_FILE", "").split(separator))
        profiles = re.findall(r"[\w.*-]+", variables.get("COMPOSE_PROFILES", ""))
        return cls(tuple(map(posixpath.normpath, paths)), tuple(profiles))

    @classmethod
    def from_plan(cls, plan_text: str) -> Selection:
        return cls.from_variables(dict(RECORD.findall(plan_text)))

    def add_to_plan(self, plan_text: str) -> str:
        """Insert the record after the first line of a generated plan, if that is a comment."""
        lines = plan_text.split("\n")
        record = [f"# COMPOSE_FILE={':'.join(self.paths)}"] if self.paths else []
        if self.paths and self.profiles:
            record.append(f"# COMPOSE_PROFILES={','.join(self.profiles)}")
        position = 1 if lines[0].startswith("#") else 0
        return "\n".join([*lines[:position], *record, *lines[position:]])


def is_default(path: str) -> bool:
    return posixpath.basename(path) in COMPOSE_FILES


def _has_production_name(path: str) -> bool:
    return not PRODUCTION_WORDS.isdisjoint(split_words(path))


def find_default(directory: str, files: Collection[str]) -> str:
    """Return the file that Compose reads in a directory by default, or an empty string."""
    paths = (posixpath.join(directory, name) for name in COMPOSE_FILES)
    return next((path for path in paths if path in files), "")


def list_rivals(path: str, used: Collection[str], candidates: Iterable[str]) -> list[str]:
    """Return the unused files that may replace a file that Stead has chosen, or belong to it."""
    rivals = []
    for other in candidates:
        is_beside = posixpath.dirname(other) == posixpath.dirname(path)
        if OVERRIDE_FILE.fullmatch(other):
            is_rival = is_beside and is_default(path)  # Compose would add it.
        elif _has_production_name(other):
            is_rival = True
        elif is_default(other):
            is_rival = not is_default(path) and (is_beside or "/" not in other)
        else:
            is_rival = is_beside and not is_default(path) and not _has_production_name(path)
        if is_rival and other not in used:
            rivals.append(other)
    return rivals
