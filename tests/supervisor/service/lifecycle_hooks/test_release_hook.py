"""Tests for the release hook, on a simulated supervisor.

The release hook runs once before the first start of a new release, for example to migrate a
database. The init hook, in contrast, runs before every start.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import ServiceError
from supervisor.model.groups.census import GroupMember, Sys
from supervisor.model.groups.release_hooks import HookReport, HookState, hash_release
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.storage.spec_store import SpecDir
from supervisor.service.lifecycle_hooks.release_hook import is_done
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_programs import Program, fails
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

V1, V2 = "t/web/1.0/20260101000000", "t/web/2.0/20260102000000"
HOOKS = {"hooks/init": "#!/bin/sh\ntrue\n", "hooks/release": "#!/bin/sh\ntrue\n"}


@pytest.fixture
def root(tmp_path: Path) -> Root:
    web_root = Root(tmp_path / "root")
    install_package(web_root, V1, files=HOOKS)
    return web_root


def count_hook_runs(host: SimulatedSupervisor) -> tuple[int, int]:
    """Return how often the init hook and the release hook have started."""
    return len(host.start_times("web", "init")), len(host.start_times("web", "release"))


def test_hook_runs_once_per_new_release(root: Root) -> None:
    """The hook does not run on a restart or after a downgrade to an earlier release."""
    with simulated(root) as host:
        host.load("t/web")
        host.send_command("restart", name="web")
        host.exit("web", code=1)
        # The load, the restart and the crash each run the init hook. The release hook runs once.
        host.until("the service restarts", lambda: count_hook_runs(host) == (3, 1))
        host.until_state("web", "ready")
        install_package(root, V2, files=HOOKS)
        host.load("t/web", force=True)
        # The init hook runs before the release hook, and again once the old instance has stopped.
        assert count_hook_runs(host) == (5, 2)
        host.load(V1, force=True)
        assert count_hook_runs(host) == (6, 2)


def test_replaced_data_gets_the_hooks_of_the_running_and_of_later_releases(root: Root) -> None:
    with simulated(root) as host:
        host.load("t/web")
        install_package(root, V2, files=HOOKS)
        host.load("t/web", force=True)
        host.load(V1, force=True)
        host.send_command("stop", name="web", replaces_data=True)
    with simulated(root) as host:
        host.send_command("start", name="web")
        host.send_command("restart", name="web")
        assert len(host.start_times("web", "release")) == 1
        host.load(V2, force=True)
        assert len(host.start_times("web", "release")) == 2


def test_completion_is_still_published_after_downgrade(root: Root) -> None:
    with simulated(root) as host:
        host.load("t/web")
        install_package(root, V2, files=HOOKS)
        host.load("t/web", force=True)
        host.load(V1, force=True, strategy="rolling")
        assert host.internals.services["web"].release_hook.report == HookReport(
            HookState.DONE, hash_release(V2)
        )


def test_a_release_whose_hook_fails_is_rolled_back(root: Root) -> None:
    with simulated(root) as host:
        host.load("t/web")
        host.wait(60)
        install_package(root, V2, files=HOOKS)
        host.stub_hook("web", "release", fails(4, "no such table"))
        with pytest.raises(
            ServiceError,
            match=r"rolled back to t/web/1\.0/.*the release hook exited with code 4: no such table",
        ):
            host.load("t/web", force=True)
        assert host.service_status("web")["release"] == V1


def test_hook_survives_supervisor_crash(root: Root) -> None:
    with simulated(root) as host:
        host.stub_hook("web", "release", Program(after_s=100))
        host.load("t/web", wait_s=0)
        host.until("the hook starts", lambda: count_hook_runs(host) == (1, 1))
        host.kill_supervisor()
        host.until_state("web", "ready")
        assert count_hook_runs(host)[1] == 1, "the release hook must not run again"


def test_stopping_service_kills_hook(root: Root) -> None:
    with simulated(root) as host:
        host.stub_hook("web", "release", Program(after_s=3600))
        host.load("t/web", wait_s=0)
        host.until("the hook starts", lambda: count_hook_runs(host) == (1, 1))
        assert host.send_command("stop", name="web")["state"] == "down"
        host.stub_hook("web", "release", Program())
        assert host.send_command("start", name="web")["state"] == "ready"
        assert count_hook_runs(host)[1] == 2, "the killed release hook must run again"


def test_hook_runs_only_on_first_host_of_rollout() -> None:
    release = Ident.parse_full(V2)
    sys = Sys(version="1", member_id="a", ip="192.0.2.1", hostname="h2")
    updated_members = [
        GroupMember(group=ServiceGroup("web", "default"), pkg=release, sys=sys, serving=True)
    ]
    # A peer that already serves the release counts only if the group uses rollouts.
    assert is_done(release, done_releases=[], serving_peers=updated_members, is_rolling=True)
    assert not is_done(release, done_releases=[], serving_peers=updated_members, is_rolling=False)
    assert not is_done(release, done_releases=[V1], serving_peers=[], is_rolling=True)
    assert is_done(release, done_releases=[V2], serving_peers=[], is_rolling=False)


@pytest.mark.slow
def test_nothing_starts_while_hook_from_previous_supervisor_is_running(root: Root) -> None:
    """The new supervisor neither reruns the init hook nor starts the old release."""
    with simulated(root) as host:
        host.load("t/web")
        host.wait(60)
        install_package(root, V2, files=HOOKS)
        host.stub_hook("web", "release", Program(after_s=1000))
        host.load("t/web", force=True, wait_s=0)
        host.until("the hook starts", lambda: count_hook_runs(host) == (2, 2))
        host.stub_hook("web", "init", fails(3, "the database is locked"))
        host.kill_supervisor()
        host.wait(500)
        # Each hook has started once per release, and only V1's process has ever started.
        assert (count_hook_runs(host), len(host.start_times("web"))) == ((2, 2), 1)
        assert "the release hook has been running" in host.service_status("web")["because"]
        # The init hook runs once more after the old instance has stopped.
        host.stub_hook("web", "init", Program(after_s=1))
        host.until("the new release starts", lambda: len(host.start_times("web")) == 2)
        host.until_state("web", "ready")
        assert (count_hook_runs(host), host.service_status("web")["release"]) == ((3, 2), V2)


@pytest.mark.slow
@pytest.mark.parametrize("hook", ["init", "release"])
def test_release_without_hooks_waits_for_running_hook_of_old_release(root: Root, hook: str) -> None:
    """The service is switched to the new release while the supervisor is down."""
    install_package(root, V2)
    with simulated(root) as host:
        host.stub_hook("web", hook, Program(after_s=1000))
        host.load(V1, wait_s=0)
        host.until("the hook starts", lambda: host.start_times("web", hook))
        with host.without_supervisor():
            specs = SpecDir(host.settings.specs_dir)
            specs.write(replace(specs.require("web"), ident=Ident.parse_full(V2)))
        host.wait(500)
        assert host.start_times("web") == []
        assert f"the {hook} hook has been running" in host.service_status("web")["because"]
        host.until_state("web", "ready")
        assert host.service_status("web")["release"] == V2


def test_stopping_service_kills_hook_started_by_previous_supervisor(root: Root) -> None:
    with simulated(root) as host:
        host.stub_hook("web", "release", Program(after_s=1000))
        host.load("t/web", wait_s=0)
        host.until("the hook starts", lambda: count_hook_runs(host) == (1, 1))
        host.kill_supervisor()
        assert host.send_command("stop", name="web")["state"] == "down"
        assert count_hook_runs(host) == (1, 1)
        assert host.holder._held == {}, "no process may be left"


def test_hook_failure_suggests_log_command(root: Root) -> None:
    with simulated(root) as host:
        host.stub_hook("web", "release", fails(4, "no such table"))
        with pytest.raises(ServiceError, match="no such table") as caught:
            host.load("t/web")
        assert caught.value.next == "stead svc logs web --hook release"
