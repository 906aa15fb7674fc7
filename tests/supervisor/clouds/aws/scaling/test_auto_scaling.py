"""Supervisors on instances of an Auto Scaling group."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from hart.root import Root
from tests.ports import free_port
from tests.supervisor.clouds.aws.conftest import aws, front, imds  # noqa: F401  fixtures
from tests.supervisor.clouds.aws.scaling.group import Group
from tests.supervisor.real_supervisor import lay_package, supervised

pytestmark = pytest.mark.slow
WEB = "t/web/1.0/20260101000000"


@pytest.fixture
def neighbour(tmp_path):
    """Another member, which stays; and how to join it."""
    port = free_port()
    with supervised(
        Root(tmp_path / "neighbour"),
        f"--listen-gossip=127.0.0.1:{port}",
        "--http-disable",
        "--network=local",
    ) as host:
        yield (
            host,
            (
                f"--peer=127.0.0.1:{port}",
                f"--listen-gossip=127.0.0.1:{free_port()}",
                "--http-disable",
                "--network=local",
            ),
        )


def departures(host):
    return [row["because"] for row in host.ask("ring status")["away"]]


def spot_notice():
    return json.dumps(
        {
            "action": "terminate",
            "time": (datetime.now(UTC) + timedelta(minutes=2)).strftime("%Y-%m-%dT%H:%M:%SZ"),  # noqa: TID251
        }
    )


def test_services_stop_before_the_root_volume_is_replaced(tmp_path, neighbour, aws, imds):  # noqa: F811
    """The new volume makes another host of the instance, so this one leaves the ring for good."""
    other, options = neighbour
    group, root = Group(aws), Root(tmp_path / "host")
    group.launch("i-1", imds)
    lay_package(root, WEB)
    with supervised(root, "--auto-scaling", *options) as host:
        host.load("t/web")
        host.until("it is in service", lambda: group.states == {"i-1": "InService"})
        group.states["i-1"] = "ReplacingRootVolume:Wait"
        imds.values["meta-data/autoscaling/target-lifecycle-state"] = "RootVolumeReplaced"
        assert host.process.wait(60) == 0
        assert host.notes("web") == ["start first", "term"]
        assert group.states == {"i-1": "RootVolumeReplaced"}
        other.until(
            "it has departed",
            lambda: any("is replacing the root volume" in each for each in departures(other)),
        )


def test_an_instance_from_its_launch_to_its_end(tmp_path, neighbour, aws, imds):  # noqa: F811
    """The group waits until the service is ready. A spot notice stops it in order, and the host
    leaves the ring for good.
    """
    other, options = neighbour
    group, root = Group(aws), Root(tmp_path / "host")
    group.launch("i-1", imds)
    lay_package(root, WEB)
    with supervised(root, "--auto-scaling", *options) as host:
        host.until("a heartbeat", lambda: group.beats)
        assert group.states == {"i-1": "Pending:Wait"}
        host.load("t/web")
        host.until("it is in service", lambda: group.states == {"i-1": "InService"})
        assert group.done == [("i-1", "stead-launching", "CONTINUE")]
        calls = aws.calls.total()
        imds.values["meta-data/spot/instance-action"] = spot_notice()
        group.states["i-1"] = "Terminating:Wait"
        assert host.process.wait(60) == 0  # systemd does not start it again
        assert host.notes("web") == ["start first", "term"]
        assert group.done[1:] == [("i-1", "stead-terminating", "CONTINUE")]
        assert aws.calls.total() - calls == 2
        other.until(
            "it has departed",
            lambda: any(
                "EC2 will interrupt this Spot Instance" in each for each in departures(other)
            ),
        )
