"""Read tests/released/situations.toml, and compare results with a release's record of them.

The table's header describes its format. behavior.py runs the situations.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import msgspec

from steadlib.errors import ErrorCode
from tests.support.released.releases import RECORDINGS_DIR

SPECIFIC_CODES = frozenset(ErrorCode)


class Result(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """What a script sees: the exit code, the `error_code`, and the lines that `then` prints."""

    code: int
    error: str = ""
    lines: tuple[str, ...] = ()


class Situation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    run: str
    given: str = ""
    then: str = ""


class Chapter(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Situations that run in order, and share a home directory and its servers."""

    situations: dict[str, Situation]
    supervisor: bool = False
    depot: bool = False
    network: bool = False


class Table(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    chapters: dict[str, Chapter]


Record = dict[str, dict[str, Result]]  # The results by chapter and situation.

TABLE = msgspec.toml.decode((RECORDINGS_DIR / "situations.toml").read_bytes(), type=Table)


def get_record_path(release: str) -> Path:
    return RECORDINGS_DIR / f"behavior-{release}.json"


def read_record(release: str) -> Record:
    return msgspec.json.decode(get_record_path(release).read_bytes(), type=Record)


def write_record(release: str, record: Record) -> None:
    get_record_path(release).write_bytes(msgspec.json.format(msgspec.json.encode(record)) + b"\n")


def find_changes(
    expected: Mapping[str, Result], actual: Mapping[str, Result]
) -> dict[str, tuple[Result, Result]]:
    """Return the expected and the actual result of each situation in which they differ."""
    return {
        name: (result, actual[name])
        for name, result in expected.items()
        if not is_compatible(result, actual[name])
    }


def is_compatible(expected: Result, actual: Result) -> bool:
    """Return whether a result is the expected one, perhaps with a more specific error code."""
    is_general = expected.error and expected.error not in SPECIFIC_CODES
    if is_general and actual.error in SPECIFIC_CODES:
        return msgspec.structs.replace(actual, error=expected.error) == expected
    return actual == expected
