"""The situations in situations.toml have the results that the previous release has recorded."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.released.behavior import run_chapter
from tests.support.released.locked_hosts import CURRENT, Installations
from tests.support.released.releases import PREVIOUS, RECORDINGS_DIR
from tests.support.released.situations import (
    TABLE,
    Result,
    find_changes,
    is_compatible,
    read_record,
)

BUILDERS = sorted(
    path.name.removeprefix("packages-").removesuffix(".tar.xz")
    for path in RECORDINGS_DIR.glob("packages-*.tar.xz")
)
CHAPTERS = [
    pytest.param(name, marks=[pytest.mark.network if chapter.network else pytest.mark.slow])
    for name, chapter in TABLE.chapters.items()
]


def run(name: str, directory: Path, *, version: str, packages_of: str) -> dict[str, Result]:
    chapter, pythons = TABLE.chapters[name], Installations(directory)
    return run_chapter(
        chapter, directory / "home", pythons, version=version, packages_of=packages_of
    )


@pytest.mark.timeout(600)
@pytest.mark.parametrize("release", BUILDERS)
@pytest.mark.parametrize("name", CHAPTERS)
def test_situations_have_their_released_results(name: str, release: str, tmp_path: Path) -> None:
    """The results are the same with the packages of every release."""
    expected = read_record(PREVIOUS)[name]
    assert find_changes(expected, run(name, tmp_path, version=CURRENT, packages_of=release)) == {}


def test_the_previous_release_has_recorded_every_situation() -> None:
    names = {name: list(chapter.situations) for name, chapter in TABLE.chapters.items()}
    assert {name: list(results) for name, results in read_record(PREVIOUS).items()} == names
    assert PREVIOUS in BUILDERS


@pytest.mark.parametrize(
    ("released", "current", "is_allowed"),
    [
        (Result(11, "service"), Result(11, "change_failed"), True),
        (Result(11, "service"), Result(7, "change_unconfirmed"), False),
        (Result(11, "change_failed"), Result(11, "service"), False),
        (Result(11, "change_failed"), Result(11, "config_failed"), False),
        (Result(3, "format"), Result(3, "config"), False),
        (Result(3, "format"), Result(3), False),
        (Result(0, lines=("saved",)), Result(0), False),
    ],
)
def test_only_a_general_error_code_may_change_to_a_specific_one(
    released: Result, current: Result, *, is_allowed: bool
) -> None:
    assert is_compatible(released, current) is is_allowed
