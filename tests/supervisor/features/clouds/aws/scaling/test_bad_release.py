"""End-to-end test of a failing rollout while an Auto Scaling group adds and removes hosts."""

from __future__ import annotations

import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.aws.fake_aws import AwsProxy
from tests.support.aws.web_group import NOTICE_S, WAIT_S, WebGroup, speed_up_polling
from tests.support.fleet.balancer import Traffic
from tests.support.fleet.fleet import Fleet
from tests.support.fleet.web_service import read_service_log, read_stop_times

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
FIRST = "t/web/1.0/20260101000001"
REPLACEMENT_ACTIONS = {
    "SetInstanceHealth",
    "TerminateInstanceInAutoScalingGroup",
    "SetDesiredCapacity",
    "StartInstanceRefresh",
    "TerminateInstances",
}


@pytest.fixture(autouse=True)
def fast_polling(monkeypatch: pytest.MonkeyPatch) -> None:
    speed_up_polling(monkeypatch)


def list_steps(cluster: Fleet) -> list[str]:
    return [row["step"] for row in cluster.status()["rows"]]


def test_bad_release_is_rolled_back_while_hosts_are_added_and_removed(
    tmp_path: Path, aws: AwsProxy
) -> None:
    """The release works on the first host and fails on the second.

    Meanwhile one host crashes, one gets a Spot interruption, one is scaled in, and a new host
    starts with both releases installed.
    """
    with ExitStack() as stack:
        web = WebGroup(aws, tmp_path, stack)
        # The arguments of `launch` are the preinstalled release numbers.
        initial_hosts = [web.launch(1) for _ in range(5)]
        watcher = web.instances.start(*web.instances.launch())
        cluster = Fleet([*initial_hosts, watcher], [], lambda number: initial_hosts[number])
        cluster.until("all are in service", lambda: web.in_service(*initial_hosts), within_s=WAIT_S)
        with Traffic(
            [], members=5, rate=20, ports=lambda: [port for _, port in web.balancer.serving()]
        ) as traffic:
            web.balancer.events.clear()
            # On the second host, the release hangs until the test writes to the lock file, and then
            # fails.
            bad = cluster.install_release(2, lock=str(web.lock))
            cluster.deploy(bad)
            cluster.until(
                "the second host is updating",
                lambda: list_steps(cluster)[:2] == ["done", "switching"],
                within_s=WAIT_S,
            )
            first, second, lost, spot, surplus = (
                cluster.find_member(row["host"]) for row in cluster.status()["rows"]
            )

            notice_time = time.monotonic()
            web.terminate_abruptly(lost)
            web.interrupt_spot(spot)
            web.scale_in(surplus)
            new = web.launch(1, 2)
            cluster.until(
                "the new host is in service", lambda: web.in_service(new), within_s=WAIT_S
            )
            cluster.until(
                "the interrupted and scaled-in hosts have exited",
                lambda: spot.process.poll() == surplus.process.poll() == 0,
                within_s=WAIT_S,
            )
            cluster.until(
                "the crashed host is deregistered", lambda: web.events(lost), within_s=WAIT_S
            )
            web.lock.write_text("the second host gives up")
            status = cluster.wait_for_rollout(within_s=WAIT_S)
            assert status["result"] == "rolled back", cluster.format_status()
            cluster.until(
                "three hosts receive requests",
                lambda: len(web.balancer.serving()) == 3,
                within_s=WAIT_S,
            )

        # The rollout and the rollback took one host out of service at a time, and only two hosts
        # ran the bad release.
        leave_events, join_events = ["deregistered", "drained"], ["registered", "healthy"]
        expected_events = [
            (event, host.root.path.name)
            for host in (first, second, first)
            for event in (*leave_events, *join_events)
        ]
        assert [(event, name) for _, event, name in web.events(first, second)] == expected_events
        assert [
            host
            for host in (first, second, lost, spot, surplus, new)
            if "web 2 says" in read_service_log(host.root)
        ] == [first, second]

        # The new host started directly with the last good release.
        assert [event for _, event, _ in web.events(new)] == join_events
        assert {host.service_status("web")["release"] for host in (first, second, new)} == {FIRST}

        # The departing hosts drained and then stopped within the notice period.
        for host in (spot, surplus):
            (_, left), (drained_at, drained) = [(at, event) for at, event, _ in web.events(host)]
            (stopped_at,) = read_stop_times(host.root)
            assert [left, drained] == leave_events
            assert drained_at < stopped_at < notice_time + NOTICE_S

        # Another host deregistered the crashed host. Only requests to the crashed host failed.
        reason = f"its host crashed, and instance {lost.root.path.name} is stopped or terminated"
        assert any(reason in host.settings.journal.read_text() for host in (first, second, new))
        assert traffic.report.lost.keys() <= {
            endpoint[1]
            for _, _, endpoint in web.balancer.events
            if endpoint[0] == lost.root.path.name
        }
        assert traffic.report.succeeded > 0

        # The bad release did not cause Auto Scaling to replace any host.
        assert {action for _, _, action in web.scaling.completed_actions} == {"CONTINUE"}
        assert (
            surplus.root.path.name,
            "stead-terminating",
            "CONTINUE",
        ) in web.scaling.completed_actions
        assert not REPLACEMENT_ACTIONS & {call.action for call in web.calls}
