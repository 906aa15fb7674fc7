"""Tests of the cache of host bundles, the archives that install Stead on a host.

A bundle has several parts, such as the base and the reverse proxy. Each part is rebuilt only if the
cached copy is outdated or damaged.
"""

import errno
import hashlib
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from stead.bundle import archive, cache, parts, provide
from steadlib import about
from steadlib.errors import StorageError, UsageError
from steadlib.files import get_user_cache_dir

RELEASE = "20260102030405"


@pytest.fixture
def builds(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[archive.BundleRequest]:
    """Replace the build, which takes minutes, and return the list of its calls."""
    requests: list[archive.BundleRequest] = []

    def build(request: archive.BundleRequest, destination: Path, *_: object) -> str:
        requests.append(request)
        destination.mkdir(parents=True, exist_ok=True)
        (destination / request.file_name).write_bytes(b"bundle")
        return hashlib.sha256(b"bundle").hexdigest()

    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(archive, "build_archive", build)
    monkeypatch.setattr(about, "build", lambda: "first")
    return requests


def test_bundle_is_built_once_per_architecture_and_source_version(
    builds: list, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert provide.provide_bundle("x86_64", RELEASE) == provide.provide_bundle("x86_64", RELEASE)
    assert len(builds) == 1
    provide.provide_bundle("aarch64", RELEASE)
    monkeypatch.setattr(about, "build", lambda: "edited")
    provide.provide_bundle("x86_64", RELEASE)
    assert [build.target for build in builds] == ["x86_64-linux", "aarch64-linux", "x86_64-linux"]


@pytest.mark.parametrize("damage", ["truncated", "deleted", "interrupted"])
def test_a_damaged_bundle_is_built_again(builds: list, damage: str) -> None:
    path, checksum = provide.provide_bundle("x86_64", RELEASE)
    if damage == "truncated":
        path.write_bytes(b"bun")
    else:
        # An interrupted build leaves an archive without its checksum file.
        (path if damage == "deleted" else path.with_name("sha256")).unlink()
    assert provide.provide_bundle("x86_64", RELEASE) == (path, checksum)
    assert (len(builds), path.read_bytes()) == (2, b"bundle")


def test_concurrent_commands_share_one_build(builds: list, monkeypatch: pytest.MonkeyPatch) -> None:
    # The test holds the cache's lock until both commands have printed that they are waiting.
    waiting = threading.Semaphore(0)
    monkeypatch.setattr(cache, "say", lambda _: waiting.release())
    with ThreadPoolExecutor() as pool, cache.lock_cache(get_user_cache_dir()):
        results = [pool.submit(provide.provide_bundle, "x86_64", RELEASE) for _ in range(2)]
        assert all(waiting.acquire(timeout=60) for _ in results)
    assert results[0].result() == results[1].result()
    assert len(builds) == 1


@pytest.mark.usefixtures("builds")
def test_the_least_recently_used_bundle_is_pruned() -> None:
    releases = [f"2026010203040{number}" for number in range(provide.BUNDLES_MAX)]
    paths = [provide.provide_bundle("x86_64", release)[0] for release in releases]
    for time_s, path in enumerate(paths):
        os.utime(path.parents[1], (time_s, time_s))
    # Reusing the oldest bundle makes the second one the least recently used.
    provide.provide_bundle("x86_64", releases[0])
    provide.provide_bundle("aarch64", RELEASE)
    assert [path for path in paths if not path.exists()] == [paths[1]]


def test_a_cache_directory_on_another_file_system_is_pruned(tmp_path, monkeypatch) -> None:
    def rename_within_directory(source: Path, target: Path) -> None:
        if source.parent != target.parent:
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
        source.replace(target)

    monkeypatch.setattr(Path, "rename", rename_within_directory)
    for name in ("old", "new"):
        cache.mark_used(tmp_path / "build" / name, keep=1)
    assert list(tmp_path.glob("build/*")) == [tmp_path / "build/new"]


def test_preconditions_apply_only_to_a_bundle_that_must_be_built(
    builds: list, monkeypatch: pytest.MonkeyPatch
) -> None:
    # No disk has enough space for a build. The last check passes because its bundle is cached.
    monkeypatch.setattr(archive, "BUILD_BYTES", 2**70)
    with pytest.raises(StorageError):
        provide.check_bundle("x86_64", RELEASE)
    with pytest.raises(UsageError):
        provide.check_bundle("armv7l", RELEASE)
    assert builds == []
    provide.provide_bundle("x86_64", RELEASE)
    provide.check_bundle("x86_64", RELEASE)


def test_extra_disk_space_is_required_only_for_parts_that_compile_go(
    builds: list, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The proxy is written in Go. The base needs Go only where restic is not available prebuilt."""
    monkeypatch.setattr(archive, "BUILD_BYTES", 0)
    monkeypatch.setattr(archive, "FIRST_BUILD_BYTES", 2**70)
    provide.check_bundle("x86_64", RELEASE)
    for architecture, part in (("x86_64", parts.PROXY), ("aarch64", parts.BASE)):
        with pytest.raises(StorageError):
            provide.check_bundle(architecture, RELEASE, part)
    assert builds == []


def test_signing_key_revisions_of_different_parts_never_collide() -> None:
    owners: dict[str, str] = {}
    for part in parts.PACKAGES:
        for now_s in range(1_800_000_000, 1_800_000_010):
            assert owners.setdefault(archive.choose_key_revision(part, now_s), part) == part
