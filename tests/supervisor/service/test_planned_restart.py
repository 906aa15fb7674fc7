"""Without `overlap`, an instance serves through a migration, and finishes its requests."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ServiceError
from supervisor.base import clock
from supervisor.model.timeline.core.entry import EntryCode, EntryKind
from supervisor.service.run import connections
from tests.support.supervisor.overlap_service import WEB, WEB_2, get_serving_release
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, config_template, install_package
from tests.support.supervisor.simulated_programs import HANGS, Program
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

MIGRATION_S = 25


def install(root: Root, release: str, service_toml: str = "") -> None:
    """Install a release whose hooks note their name and version in the file `hooks`."""
    metafiles = {
        "service.toml": service_toml,
        "default.toml": f"port = 80\n{DEFAULT_TOML}",
        "EXPORTS": "port=port\n",
        "SHUTDOWN_TIMEOUT": "",
    }
    files = {"config/port": "{{cfg.port}}", "config/service.json": config_template()}
    for hook in ("init", "release", "pre-stop", "drained", "post-stop"):
        note = f"echo {hook}:{{{{pkg.version}}}} >> {root.path}/hooks"
        files[f"hooks/{hook}"] = f"#!/bin/sh\n{note}\n"
    install_package(root, release, metafiles=metafiles, files=files)


@contextmanager
def serving(
    tmp_path: Path, old: str = "", new: str = "", **options: object
) -> Iterator[SimulatedSupervisor]:
    """Yield a host that serves WEB behind the proxy, and has WEB_2 installed."""
    root = Root(tmp_path)
    install(root, WEB, old)
    with simulated(root) as host:
        host.load("t/web", **options)
        host.apply("web.default", 1, 'web.domains = "shop.example.org"\n')
        host.wait(30)
        install(root, WEB_2, new)
        (tmp_path / "hooks").unlink()
        yield host


def watch_serving(host: SimulatedSupervisor, seconds: int) -> list[str | None]:
    """Return the release that serves in each of the next seconds."""
    releases = []
    for _ in range(seconds):
        host.wait(1)
        releases.append(get_serving_release(host))
    return releases


@pytest.mark.parametrize("old", ["", "overlap = true"])
def test_old_release_serves_during_the_migration(tmp_path: Path, old: str) -> None:
    with serving(tmp_path, old) as host:
        host.stub_hook("web", "release", Program(after_s=MIGRATION_S))
        host.load(WEB_2, force=True, wait_s=0)
        releases = watch_serving(host, MIGRATION_S + 5)
        assert set(releases[: MIGRATION_S - 1]) == {WEB}
        assert releases[-1] == WEB_2
        assert [*host.holder.running()] == ["web"]
        assert host.service_status("web")["restarts"] == 1


def test_old_instance_stops_with_its_own_hooks_before_the_new_one_starts(tmp_path: Path) -> None:
    with serving(tmp_path) as host:
        host.load(WEB_2, force=True)
        assert (tmp_path / "hooks").read_text().split() == [
            *("init:1.1", "release:1.1"),
            *("pre-stop:1.0", "drained:1.0", "post-stop:1.0"),
            "init:1.1",
        ]


def test_failed_migration_leaves_the_old_instance_untouched(tmp_path: Path) -> None:
    with serving(tmp_path) as host:
        running = host.holder.running()
        host.stub_hook("web", "release", Program(after_s=10, code=1))
        with pytest.raises(ServiceError):
            host.load(WEB_2, force=True)
        assert set(watch_serving(host, 30)) == {WEB}
        assert host.holder.running() == running
        assert (tmp_path / "hooks").read_text().split() == ["init:1.1"]


def test_plan_can_forbid_a_migration_beside_the_old_instance(tmp_path: Path) -> None:
    with serving(tmp_path, new="overlap = false") as host:
        host.load(WEB_2, force=True)
        assert (tmp_path / "hooks").read_text().split()[-3:] == [
            *("post-stop:1.0", "init:1.1", "release:1.1")
        ]


def test_migration_and_old_instance_survive_a_supervisor_crash(tmp_path: Path) -> None:
    with serving(tmp_path) as host:
        host.stub_hook("web", "release", Program(after_s=MIGRATION_S))
        host.load(WEB_2, force=True, wait_s=0)
        host.wait(5)
        host.kill_supervisor()
        releases = watch_serving(host, MIGRATION_S)
        assert (set(releases[:15]), releases[-1]) == ({WEB}, WEB_2)
        assert len(host.start_times("web", "release")) == 2  # One run for each release.


def test_new_release_starts_if_the_old_instance_dies_during_the_migration(tmp_path: Path) -> None:
    with serving(tmp_path) as host:
        host.stub_hook("web", "release", Program(after_s=MIGRATION_S))
        host.load(WEB_2, force=True, wait_s=0)
        host.wait(5)
        host.exit("web", code=1)
        assert watch_serving(host, MIGRATION_S)[-1] == WEB_2


def test_stop_during_the_migration_stops_the_hook_and_the_old_instance(tmp_path: Path) -> None:
    with serving(tmp_path) as host:
        host.stub_hook("web", "release", Program(after_s=MIGRATION_S))
        host.load(WEB_2, force=True, wait_s=0)
        host.wait(5)
        host.send_command("stop", name="web")
        host.until("nothing runs", lambda: not host.holder.running())
        host.until_state("web", "down")
        assert (tmp_path / "hooks").read_text().count("post-stop") == 1


@pytest.mark.parametrize(("requests_s", "expected_s"), [(0, 0), (20, 20), (3600, 30)])
def test_signal_waits_for_running_requests_but_not_for_ever(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, requests_s: int, expected_s: int
) -> None:
    with serving(tmp_path) as host:
        started_at, running = clock.now(), host.holder.running()
        monkeypatch.setattr(
            connections, "has_active_requests", lambda *_: clock.now() < started_at + requests_s
        )
        host.send_command("restart", name="web", wait_s=0)
        host.until("the instance exits", lambda: host.holder.running() != running)
        assert clock.now() - started_at == pytest.approx(expected_s, abs=1)


def test_process_that_ignores_the_signal_is_killed_after_30_s_and_reported(tmp_path: Path) -> None:
    with serving(tmp_path) as host:
        host.stub_hook("web", "run", HANGS)
        host.send_command("restart", name="web")
        started_at = clock.now()
        host.send_command("stop", name="web")
        assert clock.now() - started_at == pytest.approx(30, abs=1)
        entries = host.internals.local_timeline.entries
        problems = [(item.kind, item.group) for item in entries if item.code == EntryCode.PROBLEM]
        assert problems == [(EntryKind.STOP, "web.default")]
