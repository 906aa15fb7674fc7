"""Test hosts that join a service group during or after a failed rollout.

A new host must start the group's desired state: the last release and configuration that worked.
"""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

import pytest

from hart.keys.cache import KeyCache
from hart.keys.format import generate_signing_pair
from tests.support import forked
from tests.support.fleet.channel_ring import FIRST, GROUP, SECOND, Ring
from tests.support.supervisor import real_depot
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

FAULTS = {
    "crash": {"hooks/run": "#!/bin/sh\nexit 7\n"},
    "missing bind": {"BINDS": "database=port\n"},
}
HOST_FILE = """
[service.web]
ident = "t/web"
update_strategy = "rolling"
[config."web.default"]
word = "outdated"
"""


def start_bad_rollout(ring: Ring, fault: str) -> None:
    if fault in ("unknown key", "missing bind"):
        # A rollout ends if all members refuse it, so one has the release installed without the
        # fault.
        install_package(ring.hosts[1].root, SECOND)
    if fault == "bad configuration":
        ring.hosts[0].send_command(
            "config apply", group=GROUP, body=b'word = "bad"\ncrash = true', wait_s=0
        )
    elif fault == "unknown key":
        key = generate_signing_pair("t", "20260202000000", seed=bytes([1]) * 32)
        KeyCache(ring.depot.build_root.keys).store(key.public)
        with patch.object(real_depot, "KEY", key):
            ring.depot.publish(SECOND)
    else:
        ring.depot.publish(SECOND, files=FAULTS[fault])


def join_by_apply(ring: Ring) -> RealSupervisor:
    """Add a host with `stead apply`, using a file whose configuration is outdated."""
    host, file = ring.start(), ring.tmp_path / "host.toml"
    file.write_text(HOST_FILE)
    result = forked.stead(
        "apply", str(file), "--keep-config", "--wait=60", env={"STEAD_ROOT": str(host.root.path)}
    )
    assert result.returncode == 0, result.stderr
    assert f"{FIRST} is loaded" in result.stderr
    assert "keeps its configuration" in result.stderr
    return host


def assert_serves_desired_state(host: RealSupervisor) -> None:
    assert host.until_listed("web", "ready")["release"] == FIRST
    # The service has started exactly once, with the setting word = "desired".
    assert host.recorded_events("web") == ["start desired"]


@pytest.mark.parametrize("fault", ["unknown key", "missing bind", "crash", "bad configuration"])
def test_new_hosts_join_during_and_after_a_failed_rollout(tmp_path: Path, fault: str) -> None:
    """Automatic rollback is disabled, so the failed rollout stays open until it is aborted."""
    with real_depot.depot(tmp_path / "depot") as depot, ExitStack() as stack:
        depot.publish(FIRST)
        ring = Ring(tmp_path, stack, depot)
        for _ in range(2):
            ring.add(policy={"min_healthy_time": "0.5s", "deadline": "60s", "auto_rollback": False})
        ring.until_all_run(FIRST)
        first = ring.hosts[0]
        first.send_command("config apply", group=GROUP, body=b'word = "desired"', wait_s=60)

        first.until("the configuration is rolled out", lambda: not ring.status()["open"])
        previous = ring.status()["change"]

        start_bad_rollout(ring, fault)
        first.until("the rollout has begun", lambda: ring.status()["change"] != previous)
        # A host keeps retrying with an unknown signing key, because the key may still arrive.
        stuck_step = "preparing" if fault == "unknown key" else "failed"
        first.until(
            "the rollout is stuck",
            lambda: {row["step"] for row in ring.status()["rows"]} == {stuck_step, "prepared"},
        )
        assert_serves_desired_state(join_by_apply(ring))
        assert ring.status()["open"]

        first.send_command("deploy abort", group=GROUP, wait_s=0)
        first.until("the rollout has ended", lambda: not ring.status()["open"])
        assert_serves_desired_state(join_by_apply(ring))
        assert_serves_desired_state(ring.add_loaded())
        assert_serves_desired_state(ring.add())


@pytest.mark.parametrize("command", ["deploy skip", "ring depart"])
def test_a_rollout_continues_when_its_only_host_is_replaced(tmp_path: Path, command: str) -> None:
    with real_depot.depot(tmp_path / "depot") as depot, ExitStack() as stack:
        depot.publish(FIRST)
        ring = Ring(tmp_path, stack, depot)
        # The long health-check period keeps the rollout open on the old host.
        old = ring.add(policy={"min_healthy_time": "300s", "deadline": "600s"})
        old.until_listed("web", "ready")
        member = old.send_command("sup status")["member_id"]
        old.send_command("config apply", group=GROUP, body=b'word = "next"', wait_s=0)
        new = ring.add()
        new.until_listed("web", "ready")
        old.send_command("term")
        new.until(
            "the old host has stopped",
            lambda: "was stopped" in new.send_command("deploy status", group=GROUP)["because"],
        )

        # The two commands have different names for the same argument.
        new.send_command(command, group=GROUP, host=member, member=member)
        new.until("the new host is updated", lambda: "start next" in new.recorded_events("web"))
