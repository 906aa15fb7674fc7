"""What a new release does once, before its first start. In virtual time."""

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
from tests.support.supervisor.real_supervisor import lay_package
from tests.support.supervisor.simulated_programs import Program, fails
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

ONE, TWO = "t/web/1.0/20260101000000", "t/web/2.0/20260102000000"
HOOKS = {"hooks/init": "#!/bin/sh\ntrue\n", "hooks/release": "#!/bin/sh\ntrue\n"}


@pytest.fixture
def root(tmp_path: Path) -> Root:
    made = Root(tmp_path / "root")
    lay_package(made, ONE, files=HOOKS)
    return made


def runs(host: Simulated) -> tuple[int, int]:
    """Of the init and of the release hook."""
    return len(host.started("web", "init")), len(host.started("web", "release"))


def test_it_runs_once_for_each_new_release(root: Root) -> None:
    """Not at a restart, nor after a return to an earlier release."""
    with simulated(root) as host:
        host.load("t/web")
        host.ask("restart", name="web")
        host.exit("web", code=1)
        host.until("it runs again", lambda: runs(host) == (3, 1))
        host.until_state("web", "ready")
        lay_package(root, TWO, files=HOOKS)
        host.load("t/web", force=True)
        assert runs(host) == (4, 2)
        host.load(ONE, force=True)
        assert runs(host) == (5, 2)


def test_other_members_hear_that_it_is_done_also_after_a_return(root: Root) -> None:
    with simulated(root) as host:
        host.load("t/web")
        lay_package(root, TWO, files=HOOKS)
        host.load("t/web", force=True)
        host.load(ONE, force=True, strategy="rolling")
        assert host.inside.services["web"].release_hook.report == HookReport(
            HookState.DONE, hash_release(TWO)
        )


def test_a_release_whose_hook_fails_is_rolled_back(root: Root) -> None:
    with simulated(root) as host:
        host.load("t/web")
        host.wait(60)
        lay_package(root, TWO, files=HOOKS)
        host.does("web", "release", fails(4, "no such table"))
        with pytest.raises(
            ServiceError,
            match=r"rolled back to t/web/1\.0/.*the release hook exited with code 4: no such table",
        ):
            host.load("t/web", force=True)
        assert host.row("web")["release"] == ONE


def test_it_goes_on_without_its_supervisor(root: Root) -> None:
    with simulated(root) as host:
        host.does("web", "release", Program(after_s=100))
        host.load("t/web", wait_s=0)
        host.until("it runs", lambda: runs(host) == (1, 1))
        host.kill_supervisor()
        host.until_state("web", "ready")
        assert runs(host)[1] == 1


def test_a_stop_ends_it(root: Root) -> None:
    with simulated(root) as host:
        host.does("web", "release", Program(after_s=3600))
        host.load("t/web", wait_s=0)
        host.until("it runs", lambda: runs(host) == (1, 1))
        assert host.ask("stop", name="web")["state"] == "down"
        host.does("web", "release", Program())
        assert host.ask("start", name="web")["state"] == "ready"
        assert runs(host)[1] == 2


def test_the_first_host_of_a_rollout_runs_it_for_all() -> None:
    release = Ident.parse_full(TWO)
    sys = Sys(version="1", member_id="a", ip="192.0.2.1", hostname="h2")
    there = [GroupMember(group=ServiceGroup("web", "default"), pkg=release, sys=sys, serving=True)]
    assert is_done(release, [], there, uses_rollouts=True)
    assert not is_done(release, [], there, uses_rollouts=False)
    assert not is_done(release, [ONE], [], uses_rollouts=True)
    assert is_done(release, [TWO], [], uses_rollouts=False)


@pytest.mark.slow
def test_nothing_starts_beside_one_that_an_earlier_supervisor_began(root: Root) -> None:
    """Neither the init hook again, nor the release before it."""
    with simulated(root) as host:
        host.load("t/web")
        host.wait(60)
        lay_package(root, TWO, files=HOOKS)
        host.does("web", "release", Program(after_s=1000))
        host.load("t/web", force=True, wait_s=0)
        host.until("it runs", lambda: runs(host) == (2, 2))
        host.does("web", "init", fails(3, "the database is locked"))
        host.kill_supervisor()
        host.wait(500)
        assert (runs(host), len(host.started("web"))) == ((2, 2), 1)
        assert "the release hook has been running" in host.row("web")["because"]
        host.until_state("web", "ready")
        assert (runs(host), host.row("web")["release"]) == ((2, 2), TWO)


@pytest.mark.slow
@pytest.mark.parametrize("hook", ["init", "release"])
def test_a_release_without_hooks_waits_for_one_that_runs_on(root: Root, hook: str) -> None:
    """The spec was changed while no supervisor ran."""
    lay_package(root, TWO)
    with simulated(root) as host:
        host.does("web", hook, Program(after_s=1000))
        host.load(ONE, wait_s=0)
        host.until("it runs", lambda: host.started("web", hook))
        with host.without_supervisor():
            specs = SpecDir(host.settings.specs_dir)
            specs.write(replace(specs.require("web"), ident=Ident.parse_full(TWO)))
        host.wait(500)
        assert host.started("web") == []
        assert f"the {hook} hook has been running" in host.row("web")["because"]
        host.until_state("web", "ready")
        assert host.row("web")["release"] == TWO


def test_a_stop_ends_one_that_an_earlier_supervisor_began(root: Root) -> None:
    with simulated(root) as host:
        host.does("web", "release", Program(after_s=1000))
        host.load("t/web", wait_s=0)
        host.until("it runs", lambda: runs(host) == (1, 1))
        host.kill_supervisor()
        assert host.ask("stop", name="web")["state"] == "down"
        assert (runs(host), host.holder._held) == ((1, 1), {})


def test_a_failed_one_is_followed_by_its_log(root: Root) -> None:
    with simulated(root) as host:
        host.does("web", "release", fails(4, "no such table"))
        with pytest.raises(ServiceError, match="no such table") as caught:
            host.load("t/web")
        assert caught.value.next == "stead svc logs web --hook release"
