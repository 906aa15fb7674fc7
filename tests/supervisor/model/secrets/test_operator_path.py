"""Tests for resolving secret paths, which follows only symlinks that other users cannot change."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from supervisor.model.secrets.operator_path import resolve_trusted_path


@pytest.fixture
def secrets(tmp_path: Path) -> Path:
    """Create a directory with the layout of a Kubernetes secret mount."""
    mounted = tmp_path.resolve() / "secrets"
    (mounted / "..2026_01_01").mkdir(parents=True)
    (mounted / "..2026_01_01/password").write_text("hunter2")
    (mounted / "..data").symlink_to("..2026_01_01")
    (mounted / "password").symlink_to("..data/password")
    for directory in (mounted, mounted.parent):
        directory.chmod(0o755)
    return mounted


def test_trusted_symlinks_resolve_to_the_current_file(secrets: Path) -> None:
    assert resolve_trusted_path(str(secrets / "password")) == str(secrets / "..2026_01_01/password")
    (secrets / "..2026_02_02").mkdir()
    (secrets / "..2026_02_02/password").write_text("hunter3")
    (secrets / "..data").unlink()
    (secrets / "..data").symlink_to(secrets / "..2026_01_01/../..2026_02_02")
    assert resolve_trusted_path(str(secrets / "password")) == str(secrets / "..2026_02_02/password")


def test_symlink_to_a_directory_is_followed(secrets: Path) -> None:
    (secrets.parent / "run").symlink_to("secrets")
    assert resolve_trusted_path(f"{secrets.parent}/run/") == str(secrets)


@pytest.mark.parametrize(
    ("mode", "trusted"), [(0o755, True), (0o775, False), (0o777, False), (0o1777, True)]
)
def test_a_directory_in_which_others_can_replace_a_link_is_not_trusted(
    secrets: Path, mode: int, trusted: bool
) -> None:
    """With the sticky bit, which Kubernetes mounts have, only a link's owner can replace it."""
    secrets.chmod(mode)
    assert (resolve_trusted_path(str(secrets / "password")) is not None) == trusted


def test_a_link_of_another_user_is_not_followed(
    secrets: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if os.geteuid() == 0:
        os.chown(secrets / "..data", 12345, -1, follow_symlinks=False)
    else:
        monkeypatch.setattr(os, "geteuid", lambda: 12345)
    assert resolve_trusted_path(str(secrets / "password")) is None


def test_symlink_loop_or_missing_path_resolves_to_none(secrets: Path) -> None:
    (secrets / "one").symlink_to("two")
    (secrets / "two").symlink_to("one")
    assert resolve_trusted_path(str(secrets / "one")) is None
    assert resolve_trusted_path(str(secrets / "missing")) is None
