"""Supervisors on instances of an Auto Scaling group."""

import pytest

from hart.root import Root
from tests.support.aws.fixtures import aws, front, imds  # noqa: F401  fixtures
from tests.support.aws.scaling_events import departures, neighbour, spot_notice
from tests.support.aws.scaling_group import Group
from tests.support.supervisor.real_supervisor import lay_package, supervised

__all__ = ["neighbour"]  # Fixtures.

pytestmark = pytest.mark.slow
WEB = "t/web/1.0/20260101000000"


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
