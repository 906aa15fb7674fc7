"""Tests for real supervisors on instances of a fake Auto Scaling group."""

import pytest

from hart.root import Root
from tests.support.aws.account.group import TERMINATING
from tests.support.aws.account.standalone import ScalingGroup
from tests.support.aws.scaling_events import list_departure_reasons, make_spot_notice, neighbour
from tests.support.aws.web_group import speed_up_polling
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

__all__ = ["neighbour"]  # Fixtures.

pytestmark = pytest.mark.slow
WEB = "t/web/1.0/20260101000000"


def test_services_stop_before_the_root_volume_is_replaced(
    tmp_path, neighbour, aws, imds, monkeypatch
):
    """A new root volume gives the instance a new identity, so the old member leaves the ring."""
    speed_up_polling(monkeypatch)
    peer, options = neighbour
    group, root = ScalingGroup(aws), Root(tmp_path / "host")
    group.launch("i-1", imds)
    install_package(root, WEB)
    with run_supervisor(root, "--auto-scaling", *options) as host:
        host.load("t/web")
        host.until("the instance is in service", lambda: group.states == {"i-1": "InService"})
        group.hold("i-1", "ReplacingRootVolume:Wait", TERMINATING)
        imds.values["meta-data/autoscaling/target-lifecycle-state"] = "RootVolumeReplaced"
        assert host.process.wait(60) == 0
        # The sample service recorded one start and one SIGTERM.
        assert host.recorded_events("web") == ["start first", "term"]
        assert group.states == {"i-1": "RootVolumeReplaced"}
        peer.until(
            "the host has left the ring",
            lambda: any(
                "is replacing the root volume" in reason for reason in list_departure_reasons(peer)
            ),
        )


def test_instance_lifecycle_from_launch_to_spot_interruption(tmp_path, neighbour, aws, imds):
    """The group waits until the service is ready.

    After a Spot notice, the host stops the service gracefully and leaves the ring permanently.
    """
    peer, options = neighbour
    group, root = ScalingGroup(aws), Root(tmp_path / "host")
    group.launch("i-1", imds)
    deadline = group.get_member("i-1").deadline
    install_package(root, WEB)
    with run_supervisor(root, "--auto-scaling", *options) as host:
        host.until("a heartbeat has arrived", lambda: group.get_member("i-1").deadline > deadline)
        assert group.states == {"i-1": "Pending:Wait"}
        host.load("t/web")
        host.until("the instance is in service", lambda: group.states == {"i-1": "InService"})
        assert group.completed_actions == [("i-1", "stead-launching", "CONTINUE")]
        calls = aws.calls.total()
        imds.values["meta-data/spot/instance-action"] = make_spot_notice()
        group.hold("i-1", "Terminating:Wait", TERMINATING)
        assert host.process.wait(60) == 0  # systemd does not restart it after exit code 0.
        assert host.recorded_events("web") == ["start first", "term"]
        assert group.completed_actions[1:] == [("i-1", "stead-terminating", "CONTINUE")]
        assert aws.calls.total() - calls == 2
        peer.until(
            "the host has left the ring",
            lambda: any(
                "EC2 will interrupt this Spot Instance" in reason
                for reason in list_departure_reasons(peer)
            ),
        )
