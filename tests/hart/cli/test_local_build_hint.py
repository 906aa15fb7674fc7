"""Tests for the hint to install a locally built package when a depot lookup fails."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.cli.local_build_hint import find_newest_artifact, suggest_local_install
from hart.root import Root
from hart.target import host_target
from steadlib.errors import UnavailableError


def test_hint_suggests_the_newest_matching_local_artifact(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Artifacts of `me/web-api` and `you/web` must not match `me/web`."""
    monkeypatch.chdir(tmp_path)
    Path("results").mkdir()
    for name in (
        "me-web-1.0-20260101000000",
        "me-web-1.0-20260102000000",
        "me-web-api-1.0-20260103000000",
        "you-web-1.0-20260104000000",
    ):
        Path("results", f"{name}-{host_target()}.hart").touch()
    with (
        pytest.raises(
            UnavailableError, match="package me/web was built locally but is not installed"
        ) as caught,
        suggest_local_install("me/web", Root(tmp_path / "root")),
    ):
        raise UnavailableError("depot", "connection refused", next="stead depot serve")
    assert (
        caught.value.next
        == f"stead pkg install results/me-web-1.0-20260102000000-{host_target()}.hart"
    )
    assert find_newest_artifact("me/web/2.0", Path("results")) is None
    assert find_newest_artifact("web", Path("results")) is None


def test_error_is_unchanged_without_a_local_artifact(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    with (
        pytest.raises(UnavailableError, match=r"refused$"),
        suggest_local_install("me/web", Root(tmp_path / "root")),
    ):
        raise UnavailableError("depot", "connection refused")
