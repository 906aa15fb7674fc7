"""Tests for changing a group's desired release while none of its hosts can start the service."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import ConflictError, UnavailableError
from supervisor.base import clock
from supervisor.cluster.rollout.channel_poller import ChannelPoller
from supervisor.cluster.rollout.core.steps import RolloutStep
from supervisor.features.snapshots.rules import build_initial_rollout
from supervisor.gossip.messages import MemberHealth
from supervisor.model.spec.spec import ServiceGroup
from tests.support.rollouts.decision_inputs import NEW, ROLLOUT, report, view
from tests.support.supervisor.overlap_service import WEB, WEB_2, get_serving_release
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_depot import SimulatedDepot
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

pytestmark = pytest.mark.slow

GROUP = "web.default"


@pytest.fixture
def depot() -> SimulatedDepot:
    return SimulatedDepot()


@pytest.fixture
def host(tmp_path: Path, depot: SimulatedDepot) -> Iterator[SimulatedSupervisor]:
    """A restored host whose group's desired release is not in the depot."""
    parts = [lambda inside: ChannelPoller(inside, inside.rollouts, inside.proposer)]
    with simulated(Root(tmp_path), in_ring=True, depot=depot, parts=parts) as host:
        restored = build_initial_rollout(ServiceGroup.parse(GROUP), Ident.parse_full(WEB), 0)
        host.soon(
            lambda: host.internals.tasks.create_task(
                host.internals.proposer.write(restored, over=None)
            )
        )
        host.wait(1)
        yield host


def load_and_wait_for_release(host: SimulatedSupervisor) -> None:
    host.load("t/web", strategy="rolling", wait_s=0)
    host.wait(5)
    assert host.service_status("web")["state"] == "waiting"


def get_result(host: SimulatedSupervisor) -> str:
    return str(host.send_command("deploy status", group=GROUP)["result"])


def test_a_waiting_host_follows_the_channel(
    host: SimulatedSupervisor, depot: SimulatedDepot
) -> None:
    load_and_wait_for_release(host)
    depot.publish(WEB_2)
    host.until(
        "the rollout is done", lambda: get_serving_release(host) and get_result(host) == "done"
    )
    assert get_serving_release(host) == WEB_2


def test_an_operator_starts_a_rollout_on_a_waiting_host(host: SimulatedSupervisor) -> None:
    load_and_wait_for_release(host)
    install_package(host.root, WEB_2)
    assert (
        host.send_command("deploy start", group=GROUP, release=WEB_2, wait_s=60)["result"] == "done"
    )
    assert get_serving_release(host) == WEB_2


def test_a_rollout_without_members_waits_for_the_next_host(host: SimulatedSupervisor) -> None:
    install_package(host.root, WEB_2)
    assert host.send_command("deploy start", group=GROUP, release=WEB_2, wait_s=0)["open"]
    host.load("t/web", strategy="rolling", wait_s=0)
    host.until("the rollout is done", lambda: get_result(host) == "done")
    assert get_serving_release(host) == WEB_2


def test_a_rollout_without_members_can_be_aborted(host: SimulatedSupervisor) -> None:
    install_package(host.root, WEB_2)
    host.send_command("deploy start", group=GROUP, release=WEB_2, wait_s=0)
    assert host.send_command("deploy abort", group=GROUP, wait_s=5)["result"] == "aborted"


def test_a_host_that_waits_for_a_bind_does_not_try_a_new_release(
    host: SimulatedSupervisor, depot: SimulatedDepot
) -> None:
    """The release would miss its deadline and be quarantined, although it is not at fault."""
    for release in (WEB, WEB_2):
        depot.publish(release, files={"BINDS": "db=port\n"})
    host.load("t/web", strategy="rolling", binds=["db:db.default"], wait_s=0)
    host.wait(30)
    assert host.send_command("deploy status", group=GROUP)["desired_release"] == WEB
    assert get_result(host) == "done"


def test_skipping_the_only_member_after_its_failure_quarantines_the_release(
    host: SimulatedSupervisor, monkeypatch: pytest.MonkeyPatch
) -> None:
    rollouts = host.internals.rollouts
    rollout = replace(ROLLOUT, roster=ROLLOUT.roster[:1])
    write = host.internals.proposer.write(rollout, over=rollouts.get_rollout(ROLLOUT.group))
    host.soon(lambda: host.internals.tasks.create_task(write))
    host.wait(1)
    written = rollouts.get_rollout(ROLLOUT.group)
    assert written is not None
    failure = report(RolloutStep.FAILING, failed=True, revision_id=written.revision_id)
    monkeypatch.setattr(rollouts, "view", lambda _: view(failure, health={0: MemberHealth.DEAD}))
    assert host.send_command("deploy skip", group=GROUP, host="h1")["result"] == "rolled back"
    closed = rollouts.get_rollout(ROLLOUT.group)
    assert closed is not None
    assert closed.find_quarantine_entry(NEW.release)


def test_commands_do_not_wait_for_a_rollout_without_members(host: SimulatedSupervisor) -> None:
    install_package(host.root, WEB)
    host.load("t/web", strategy="rolling")
    host.send_command("stop", name="web")
    host.wait(5)
    began = clock.now()
    with pytest.raises(UnavailableError) as raised:
        host.send_command("config apply", group=GROUP, body=b"x = 1", wait_s=60)
    assert clock.now() - began < 5
    assert "has no members" in str(raised.value)
    # Project commands wait for an open rollout unless it is paused or halted.
    assert get_result(host) == "halted"
    host.send_command("start", name="web")
    host.until("the rollout is done", lambda: get_result(host) == "done")


def test_an_operator_replaces_a_first_release_that_is_blocked(tmp_path: Path) -> None:
    install_package(root := Root(tmp_path), WEB, metafiles={"BINDS": "db=port\n"})
    with simulated(root, in_ring=True) as host:
        host.load("t/web", strategy="rolling", binds=["db:db.default"], wait_s=0)
        host.wait(5)
        install_package(root, WEB_2)
        assert (
            host.send_command("deploy start", group=GROUP, release=WEB_2, wait_s=60)["result"]
            == "done"
        )
        assert get_serving_release(host) == WEB_2


def test_a_group_without_members_rejects_another_package(host: SimulatedSupervisor) -> None:
    other_release = WEB_2.replace("/web/", "/other/")
    install_package(host.root, other_release)
    with pytest.raises(ConflictError, match="belongs to a different package"):
        host.send_command("deploy start", group=GROUP, release=other_release, wait_s=0)
