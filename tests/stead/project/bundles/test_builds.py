"""Tests of the worker processes that build parts of the host bundle (Stead's files for hosts)."""

import hashlib
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from stead.bundle.parts import PROXY, TUNNEL
from stead.project.bundles import builds
from stead.project.configuration.project_file import Login
from steadlib import about
from steadlib.errors import BuildError
from tests.support.waiting import until

RELEASE = "20260102030405"
PRINT_CHECKSUM = f"printf greeting; echo stead-bundle {hashlib.sha256(b'archive').hexdigest()}"


@pytest.fixture(autouse=True)
def _cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(about, "build", lambda: "first")


def test_only_a_complete_archive_from_a_build_host_is_cached(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def provide(script: str) -> bytes:
        """Run a shell script in place of the remote worker, and return the resulting archive."""
        monkeypatch.setattr(builds, "prepare_worker", lambda *_: ["sh", "-c", script])
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        ssh = Mock(
            login=Login.parse("web1"),
            start=lambda command, *_, **_options: subprocess.Popen(command, **pipes),
        )
        return builds.Builds("x86_64", RELEASE, ssh).provide(PROXY).path.read_bytes()

    with pytest.raises(BuildError, match="no-space"):
        provide("echo no-space; exit 1")
    with pytest.raises(BuildError):
        # The truncated archive does not match its checksum.
        provide(f"{PRINT_CHECKSUM}; printf arch")
    assert provide(f"{PRINT_CHECKSUM}; printf archive") == b"archive"
    assert provide("exit 1") == b"archive"  # The cached archive needs no worker.


@pytest.mark.slow
def test_close_stops_running_build_and_cancels_queued_builds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = f"""if True:
        import pathlib, sys, time
        from stead.bundle import provide, worker
        def build(architecture, release, part):
            try:
                pathlib.Path("{tmp_path}", part + ".started").touch()
                time.sleep(100)
            except SystemExit:
                pathlib.Path("{tmp_path}", part + ".stopped").touch()
                raise
        provide.check_bundle = build
        worker.main(*sys.argv[1:])"""
    monkeypatch.setattr(builds, "LOCAL_WORKER", (sys.executable, "-c", script))
    build_queue = builds.Builds("x86_64", RELEASE, None)
    build_queue.start(PROXY)
    build_queue.start(TUNNEL)
    until("the build has started", (tmp_path / f"{PROXY}.started").exists)
    build_queue.close()
    assert {path.name for path in tmp_path.glob("*.st*")} == {
        f"{PROXY}.started",
        f"{PROXY}.stopped",
    }
