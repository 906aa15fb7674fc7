"""Tests for recognising editor backups and similar clutter by file name."""

import pytest

from hart.editor_files import is_editor_file


@pytest.mark.parametrize(
    "name",
    [
        ".a.swp",
        "a.swo",
        "a~",
        ".a.un~",
        "a.bak",
        ".#a",
        "#a#",
        "##",
        ".gitkeep",
        ".keep",
        ".DS_Store",
        "._a",
        "Thumbs.db",
        "~",
    ],
)
def test_editor_and_system_files_are_recognised(name: str) -> None:
    assert is_editor_file(name)


@pytest.mark.parametrize(
    "name",
    ["a", "#", "#a", "a#", "a.sw", "a.swap", "bak", ".env", "a.bak.txt", "keep", "a._b", "swp"],
)
def test_ordinary_files_do_not_match(name: str) -> None:
    assert not is_editor_file(name)
