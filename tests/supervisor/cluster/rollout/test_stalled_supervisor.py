"""Tests for rollouts during which the supervisor process stalls, as in a paused VM.

The supervisor must judge the release by health checks that run after the stall. A host's turn (its
update) has a deadline of 30 s, within which the release must be healthy for 10 s.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.root import Root
from tests.support import forked
from tests.support.supervisor.operator import Operator
from tests.support.supervisor.real_supervisor import install_package, run_supervisor
from tests.support.supervisor.simulated_programs import Program, fails
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

OLD, NEW = "t/web/1.0/20260101000000", "t/web/2.0/20260102000000"
PLAN = {"service.toml": "[health]\nexec = 'true'\n"}
PASSES = Program(after_s=0.3)


@pytest.fixture
def host(tmp_path: Path) -> Iterator[SimulatedSupervisor]:
    root = Root(tmp_path)
    install_package(root, OLD)
    with simulated(root, in_ring=True) as host:
        assert (
            host.stead("svc", "load", "t/web", "--strategy=rolling", "--deadline=30s").returncode
            == 0
        )
        host.wait(30)
        yield host


def deploy(host: SimulatedSupervisor, probe: Program, files: dict[str, str] = PLAN) -> None:
    install_package(host.root, NEW, files=files)
    host.stub_hook("web", "probe", probe)
    host.send_command("deploy start", group="web.default", release=NEW)


def await_result(host: Operator) -> str:
    host.until(
        "the rollout ends",
        lambda: not host.send_command("deploy status", group="web.default")["open"],
    )
    return str(host.send_command("deploy status", group="web.default")["result"])


@pytest.mark.parametrize(
    "stall_s", [22, 33, 400], ids=["most of the turn", "the turn", "the ready deadline"]
)
def test_a_release_that_became_healthy_during_a_stall_passes(
    host: SimulatedSupervisor, stall_s: int
) -> None:
    deploy(host, fails(1))
    host.wait(3)
    host.stub_hook("web", "probe", PASSES)
    host.stall(stall_s)
    assert await_result(host) == "done"


@pytest.mark.parametrize("after_s", [3, 29.5])
def test_a_bad_release_fails_with_a_reason_from_after_the_stall(
    host: SimulatedSupervisor, after_s: float
) -> None:
    deploy(host, fails(1, "before the stall"))
    host.wait(after_s)
    host.stub_hook("web", "probe", Program(code=1, output="after the stall", after_s=0.3))
    host.stall(400)
    assert await_result(host) == "rolled back"
    assert "after the stall" in str(
        host.send_command("deploy status", group="web.default")["quarantine"]
    )


def test_repeated_stalls_do_not_keep_a_bad_release(host: SimulatedSupervisor) -> None:
    deploy(host, fails(1))
    for _ in range(30):
        host.wait(1)
        host.stall(40)
    assert host.internals.services["web"].release.version == "1.0"


def test_a_release_that_broke_during_a_stall_does_not_pass(host: SimulatedSupervisor) -> None:
    deploy(host, PASSES)
    host.until(
        "the new release serves",
        lambda: str(host.member("web").pkg) == NEW and host.member("web").serving,
    )
    # The stall begins just before the health-check period would end.
    host.wait(9.2)
    host.stub_hook("web", "probe", Program(code=1, after_s=0.3))
    host.stall(15)
    host.wait(1)
    assert not host.internals.services["web"].machine.passed_trial
    assert await_result(host) == "rolled back"


@pytest.mark.slow
@pytest.mark.parametrize("hook", ["init", "ready"])
def test_a_paused_supervisor_and_holder_keep_a_good_release(tmp_path: Path, hook: str) -> None:
    """The hook succeeds during a pause that outlasts its timeout and the rollout's deadline."""
    root, began, proceed = Root(tmp_path / "root"), tmp_path / "began", tmp_path / "proceed"
    script = f"#!/bin/sh\ntouch {began}\nuntil test -e {proceed}; do sleep 0.1; done\n"
    install_package(root, OLD)
    with run_supervisor(root, "--no-mdns", "--listen-gossip=127.0.0.1:0") as host:
        options = [
            "--strategy=rolling",
            "--deadline=7s",
            "--min-healthy-time=1s",
            f"--hook-timeout={hook}=5",
        ]
        loaded = forked.stead("svc", "load", "t/web", f"--root={root.path}", *options)
        assert loaded.returncode == 0, loaded.stderr
        host.until_state("web", "ready")
        install_package(root, NEW, files={f"hooks/{hook}": script, "service.toml": ""})
        # The holder is the parent process that keeps services running across supervisor restarts.
        pids = [host.send_command("sup status")["pid"], host.process.pid]
        host.send_command("deploy start", group="web.default", release=NEW)
        host.until("the hook runs", began.exists)
        try:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            proceed.touch()
            time.sleep(8)
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
        assert await_result(host) == "done", host.log()


def test_release_that_became_healthy_too_late_is_not_reported_as_down(
    host: SimulatedSupervisor,
) -> None:
    deploy(host, fails(1))
    # Only 7 s of the deadline remain, which is less than the health-check period.
    host.wait(23)
    host.stub_hook("web", "probe", PASSES)
    host.stall(33)
    assert await_result(host) == "rolled back"
    assert "healthy for only" in str(
        host.send_command("deploy status", group="web.default")["quarantine"]
    )
