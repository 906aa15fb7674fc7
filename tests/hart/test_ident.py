"""Tests for idents, the package identifiers of the form origin/name[/version[/release]]."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.ident import Ident
from steadlib.errors import FormatError

ORIGINS = st.from_regex(r"[a-z0-9][a-z0-9_-]{0,8}", fullmatch=True)
NAMES = st.from_regex(r"[A-Za-z0-9_-]{1,8}", fullmatch=True)
VERSIONS = st.from_regex(r"[A-Za-z0-9][A-Za-z0-9._+~^@=,%-]{0,8}", fullmatch=True)
RELEASES = st.from_regex(r"[0-9]{14}", fullmatch=True)
FULL_IDENTS = st.builds(Ident, ORIGINS, NAMES, VERSIONS, RELEASES)
IDENTS = st.one_of(
    FULL_IDENTS, st.builds(Ident, ORIGINS, NAMES), st.builds(Ident, ORIGINS, NAMES, VERSIONS)
)


@given(IDENTS)
def test_ident_round_trips_through_text(ident: Ident) -> None:
    assert Ident.parse(str(ident)) == ident
    assert Ident.parse(f" {ident}\n") == ident


@given(st.text(max_size=40))
def test_accepted_ident_contains_only_safe_characters(text: str) -> None:
    """Idents are used in file paths, in PATH and in terminal output."""
    try:
        ident = Ident.parse(text)
    except FormatError:
        return
    assert str(ident).isascii()
    assert str(ident).isprintable()
    assert not set(str(ident)) & set(" \t\n:$`\\'\"|&;<>()*?[]{}!#")
    assert not {"", ".", ".."} & set(str(ident).split("/"))


@pytest.mark.parametrize(
    "text",
    [
        "",
        "core",
        "core/",
        "/redis",
        "core//1.0",
        "core/redis/",
        "core/redis/..",
        "core/redis/.",
        "core/redis/.hidden",
        "core/redis/1.0/latest",
        "core/redis/1.0/2020010100000",
        "core/redis/1.0/20200101000000/x",
        "Core/redis",
        "-core/redis",
        "../redis",
        "core/re dis",
        "core/redis/1:2",
        "core/redis/$(reboot)",
        "core/redis/1\x1b[2J",
        "core/redis/\uff11",
        "core/redis/1.0/\u0661" + "0" * 13,
        "c" * 256 + "/redis",
        "core/" + "r" * 256,
    ],
)
def test_a_malformed_ident_is_refused(text: str) -> None:
    """An ident has two to four parts, and each must be a safe path component."""
    with pytest.raises(FormatError):
        Ident.parse(text)


@pytest.mark.parametrize(
    "version",
    [
        "R16B03-1",
        "1.0.2r",
        "0.0~r131",
        "19.1.0.",
        "v1.2.3-master",
        "master",
        "2021-10-26",
        "1.2+git.5",
    ],
)
def test_unusual_versions_of_real_packages_are_accepted(version: str) -> None:
    assert Ident.parse(f"core/erlang/{version}").version == version


def test_a_release_needs_a_version() -> None:
    with pytest.raises(FormatError, match="needs a version"):
        Ident("core", "redis", None, "20200101000000")


def test_parse_full_requires_all_four_parts() -> None:
    assert Ident.parse_full("core/redis/1/20200101000000").is_full
    with pytest.raises(FormatError, match="release is missing"):
        Ident.parse_full("core/redis/1")


@given(FULL_IDENTS, NAMES)
def test_ident_satisfies_its_prefixes_but_no_other_name(ident: Ident, other_name: str) -> None:
    """Missing parts of the wanted ident match anything."""
    assert ident.satisfies(ident)
    assert ident.satisfies(Ident(ident.origin, ident.name, ident.version))
    # `family` is the ident without its version and release.
    assert ident.satisfies(ident.family)
    assert ident.satisfies(Ident(ident.origin, other_name)) == (other_name == ident.name)
    assert not ident.family.satisfies(ident)


def test_the_archive_name_has_all_parts_and_the_target() -> None:
    """Depots and Habitat use the same file name."""
    ident = Ident.parse("core/redis/4.0.14/20200403012345")
    assert (
        ident.archive_name("x86_64-linux") == "core-redis-4.0.14-20200403012345-x86_64-linux.hart"
    )
