"""Tests of which Stead release `stead up` installs on a host.

It can use a prebuilt release, build a bundle from its own code (CURRENT), or leave the host alone.
"""

from pathlib import Path
from unittest.mock import Mock

import pytest

from stead.bundle import provide
from stead.hosts import local_state
from stead.hosts.bundles.sources import Sources
from stead.hosts.install import plan_installs
from stead.hosts.preflight import Survey
from steadlib.errors import BuildError, ConflictError, NotFoundError

OLDER, CURRENT, NEWER = "20260101000000", "20260202000000", "20260303000000"


@pytest.fixture(autouse=True)
def build_mock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Mock:
    monkeypatch.delenv("STEAD_RELEASE", raising=False)
    monkeypatch.setattr(local_state, "list_release_dirs", lambda: [tmp_path])
    monkeypatch.setattr(local_state, "find_own_release", lambda: CURRENT)
    monkeypatch.setattr(provide, "find_cached", lambda *_: None)
    monkeypatch.setattr(provide, "check_bundle", Mock())
    monkeypatch.setattr(provide, "provide_bundle", Mock(return_value=(Path("built"), "")))
    return provide.provide_bundle


def install_release(directory: Path, release: str) -> None:
    (directory / "RELEASE").write_text(release)
    (directory / "SHA256SUMS").write_text("0  stead-1-x86_64-linux.tar.gz\n")
    (directory / "stead-1-x86_64-linux.tar.gz").touch()


def choose_releases(host_release: str, *, yes: bool = True, **facts: str) -> set[str]:
    """Return the releases to install on two hosts that run `host_release` (empty if new)."""
    survey = Survey(
        system="Linux",
        cpu_architecture="x86_64",
        has_systemd=True,
        stead_release=host_release,
        **facts,
    )
    archives = plan_installs({Mock(): survey, Mock(): survey}, Sources(Mock()), yes=yes)
    return {archive.release for archive in archives.values()}


@pytest.mark.parametrize(
    ("installed", "on_host", "expected", "build_count"),
    [
        ("", "", {CURRENT}, 1),
        ("", OLDER, {CURRENT}, 1),
        ("", CURRENT, set(), 0),  # A colleague has deployed with the same Stead.
        ("", NEWER, set(), 0),
        (OLDER, "", {CURRENT}, 1),
        (CURRENT, "", {CURRENT}, 0),
        (NEWER, CURRENT, {NEWER}, 0),
    ],
)
def test_the_newest_release_wins_and_is_built_only_for_a_host_that_needs_it(
    installed: str,
    on_host: str,
    expected: set[str],
    build_count: int,
    build_mock: Mock,
    tmp_path: Path,
) -> None:
    """`installed` is the prebuilt release on this machine. An empty string means no release."""
    if installed:
        install_release(tmp_path, installed)
    assert (choose_releases(on_host), build_mock.call_count) == (expected, build_count)


def test_an_upgrade_is_confirmed_before_the_build(build_mock: Mock) -> None:
    with pytest.raises(ConflictError):
        choose_releases(OLDER, yes=False)
    assert not build_mock.called


@pytest.mark.parametrize("reason", ["STEAD_RELEASE", "unknown commit"])
def test_without_building_prebuilt_release_is_required_only_for_new_hosts(
    reason: str, build_mock: Mock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if reason == "STEAD_RELEASE":
        monkeypatch.setenv("STEAD_RELEASE", str(tmp_path))
    else:
        monkeypatch.setattr(local_state, "find_own_release", lambda: "")
    with pytest.raises(NotFoundError):
        choose_releases("")
    assert choose_releases(OLDER) == set()
    install_release(tmp_path, OLDER)
    assert choose_releases("") == {OLDER}
    assert not build_mock.called


def test_failed_build_is_an_error_only_for_new_host(build_mock: Mock) -> None:
    build_mock.side_effect = BuildError("the host bundle", "failed")
    assert choose_releases(OLDER) == set()
    with pytest.raises(BuildError):
        choose_releases("")


def test_lower_version_or_future_commit_is_not_an_upgrade(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert choose_releases(OLDER, stead_version="99.0.0") == set()
    assert choose_releases(OLDER, stead_version="0.1.0") == {CURRENT}
    monkeypatch.setattr(local_state, "find_own_release", lambda: "29990101000000")
    assert choose_releases(OLDER) == set()


def test_published_backport_is_not_an_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STEAD_RELEASE", "http://localhost:1")
    index = NEWER, {"stead-0.2.1-x86_64-linux.tar.gz": "0"}
    monkeypatch.setattr(Sources, "_published_index", index)
    monkeypatch.setattr(local_state.Archive, "fetch", Mock())
    assert choose_releases(OLDER, stead_version="0.3.0") == set()
    assert choose_releases(OLDER, stead_version="0.2.0") == {NEWER}
