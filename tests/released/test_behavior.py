"""The situations in situations.toml have the results that the last releases have recorded."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.paths import PROJECT
from tests.support.released.behavior import run_chapter
from tests.support.released.fixed_packages import get_archive
from tests.support.released.locked_hosts import CURRENT, Installations
from tests.support.released.situations import (
    RECORDED_RELEASES,
    TABLE,
    Result,
    allow_changes,
    find_changes,
    is_compatible,
    read_record,
)

VERSION_0_4, VERSION_0_5 = "251fe427", "5c25f994"
# The situations whose results differ from those of 0.4.0, although no name has changed.
CHANGED_IN_0_5 = {"packages": {"source-binlink"}, "services": {"session-verify"}}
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
@pytest.mark.parametrize("release", RECORDED_RELEASES)
@pytest.mark.parametrize("name", CHAPTERS)
def test_situations_have_their_released_results(name: str, release: str, tmp_path: Path) -> None:
    expected = allow_changes(read_record(release)[name], TABLE.chapters[name], release)
    assert find_changes(expected, run(name, tmp_path, version=CURRENT, packages_of=release)) == {}


@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", CHAPTERS)
def test_the_table_finds_what_0_5_0_has_changed(name: str, tmp_path: Path) -> None:
    results = run(name, tmp_path, version=VERSION_0_5, packages_of=VERSION_0_4)
    changes = find_changes(read_record(VERSION_0_4)[name], results)
    assert set(changes) == CHANGED_IN_0_5.get(name, set()), changes


def test_two_releases_have_recorded_every_situation() -> None:
    assert len(RECORDED_RELEASES) >= 2
    names = {name: list(chapter.situations) for name, chapter in TABLE.chapters.items()}
    for release in RECORDED_RELEASES:
        assert {name: list(results) for name, results in read_record(release).items()} == names
        assert get_archive(release).exists()


def test_every_allowed_change_is_needed_and_documented() -> None:
    records = {release: read_record(release) for release in RECORDED_RELEASES}
    used = set()
    for chapter_name, chapter in TABLE.chapters.items():
        for name, situation in chapter.situations.items():
            if changed := situation.changed:
                used.add(changed.exception)
                for release in changed.releases:
                    assert not is_compatible(records[release][chapter_name][name], changed.result)
    assert used == set(TABLE.exceptions)
    manual = (PROJECT / "docs/reference/compatibility.md").read_text()
    assert [reason for reason in TABLE.exceptions.values() if reason not in manual] == []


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
