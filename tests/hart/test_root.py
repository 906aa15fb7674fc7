"""Tests for the root directory (/hab by default), which holds packages and service state."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import UsageError


def test_root_comes_from_option_then_environment_then_default() -> None:
    """An empty value counts as unset."""
    assert Root.choose("/a", {"STEAD_ROOT": "/b"}).path == Path("/a")
    assert Root.choose(None, {"STEAD_ROOT": "/b"}).path == Path("/b")
    assert Root.choose("", {"STEAD_ROOT": ""}).path == Path("/hab")


@pytest.mark.parametrize(
    "text", ["/srv/../opt/stead", "//opt/stead", "/opt//stead/", "/opt/./stead"]
)
def test_root_path_is_normalised(text: str) -> None:
    """The root is embedded in packages and compared as a string."""
    assert str(Root.choose(text, {}).path) == "/opt/stead"


def test_relative_root_is_resolved_against_the_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert Root.choose("tree", {}).path == tmp_path / "tree"


@pytest.mark.parametrize("text", ["/opt:/stead", "/opt/\nstead", "/opt/\x1b[2J", "/opt/\x00"])
def test_root_with_a_colon_or_control_character_is_refused(text: str) -> None:
    """Package paths appear in PATH and in line-based metadata files."""
    with pytest.raises(UsageError):
        Root.choose(text, {})


@pytest.mark.parametrize("text", ['"/srv/stead"', "'/srv/stead'", "~/stead"])
def test_unexpanded_quotes_or_tilde_are_refused(text: str) -> None:
    """Unit files and --env-file do not expand them, so they would become part of the name."""
    with pytest.raises(UsageError, match="only a shell"):
        Root.choose(None, {"STEAD_ROOT": text})


def test_directory_layout_matches_habitat() -> None:
    root = Root(Path("/hab"))
    assert (
        str(root.package(Ident.parse("core/redis/4.0.14/20200403012345")))
        == "/hab/pkgs/core/redis/4.0.14/20200403012345"
    )
    assert str(root.pkgs) == "/hab/pkgs"
    assert str(root.artifacts) == "/hab/cache/artifacts"
    assert str(root.keys) == "/hab/cache/keys"
    assert str(root.sources) == "/hab/cache/src"
    assert str(root.sup) == "/hab/sup/default"
    assert str(root.service("redis")) == "/hab/svc/redis"
    assert str(root.user_config("redis")) == "/hab/user/redis/config/user.toml"


def test_package_path_requires_a_full_ident() -> None:
    """An identifier without a version and release can match many packages."""
    with pytest.raises(AssertionError):
        Root(Path("/hab")).package(Ident.parse("core/redis"))
