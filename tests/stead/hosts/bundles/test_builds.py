"""Tests of the worker processes that build parts of the host bundle (Stead's files for hosts)."""

import sys
from pathlib import Path

import pytest

from stead.bundle.parts import PROXY, TUNNEL
from stead.hosts.bundles import builds
from steadlib import about
from steadlib.errors import BuildError
from tests.support.waiting import until

RELEASE = "20260102030405"


@pytest.fixture(autouse=True)
def _cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(about, "build", lambda: "first")


def test_a_failed_build_reports_its_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(builds, "LOCAL_WORKER", ("sh", "-c", "echo no-space >&2; exit 1"))
    with pytest.raises(BuildError, match="no-space"):
        builds.Builds("x86_64", RELEASE).provide(PROXY)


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
    build_queue = builds.Builds("x86_64", RELEASE)
    build_queue.start(PROXY)
    build_queue.start(TUNNEL)
    until("the build has started", (tmp_path / f"{PROXY}.started").exists)
    build_queue.close()
    assert {path.name for path in tmp_path.glob("*.st*")} == {
        f"{PROXY}.started",
        f"{PROXY}.stopped",
    }
