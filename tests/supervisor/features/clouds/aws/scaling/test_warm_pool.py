"""Test of a supervisor whose instance waits in an Auto Scaling warm pool."""

import pytest

from hart.root import Root
from tests.support.aws.account.standalone import ScalingGroup, TargetGroup
from tests.support.aws.scaling_events import list_departure_reasons, neighbour
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

__all__ = ["neighbour"]  # Fixtures.

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
OLD, NEW = "t/web/1.0/20260101000000", "t/web/2.0/20260102000000"
POLICY = {"min_healthy_time": "1s", "deadline": "20s"}
WARM = {"i-1": "Warmed:Hibernated"}


@pytest.mark.parametrize("restarted", [True, False])
def test_a_warm_instance_gets_requests_only_with_the_last_good_release(
    tmp_path, neighbour, aws, imds, restarted
):
    """A warm instance misses a rollout and catches up before it enters service.

    Its services start before its lifecycle hook completes. If the instance hibernates instead of
    restarting, its processes survive.
    """
    peer, options = neighbour
    targets, group, root = TargetGroup(aws), ScalingGroup(aws), Root(tmp_path / "host")
    for host_root in (peer.root, root):
        install_package(host_root, OLD)
    peer.load("t/web", strategy="rolling", policy=POLICY)
    group.warm("i-1", imds)
    with run_supervisor(root, "--auto-scaling", *options) as host:
        host.load(
            "t/web", strategy="rolling", policy=POLICY, load_balancers=["aws-target-group:web"]
        )
        host.until("the instance is in the warm pool", lambda: group.states == WARM)
        assert host.service_status("web")["state"] == "ready"
        assert "its instance waits in a warm pool" in list_departure_reasons(peer)[0]
        if restarted:
            assert host.stop() == 0

        for host_root in (peer.root, root):
            install_package(host_root, NEW)
        # The peer rolls out a new release while the instance is in the pool.
        peer.send_command("deploy start", group="web.default", release=NEW, by="ann")
        peer.until(
            "the rollout is done",
            lambda: not peer.send_command("deploy status", group="web.default")["open"],
        )
        assert peer.service_status("web")["release"] == NEW
        assert targets.events == []

        # Auto Scaling takes the instance out of the pool.
        group.launch("i-1", imds)
        if not restarted:
            assert_in_service(host, group, targets)
            group.warm("i-1", imds, back=True)
            host.until("the instance is back in the warm pool", lambda: group.states == WARM)
            assert [event for _, event, _ in targets.events][2:] == ["deregistered", "drained"]
            assert len(host.recorded_events("web")) == 3  # The service was not stopped again.
    if restarted:
        with run_supervisor(root, "--auto-scaling", *options) as host:
            assert_in_service(host, group, targets)


def assert_in_service(host, group, targets):
    """Assert that the service restarted once, with the new release, and was registered once."""
    host.until("the instance is in service", lambda: group.states == {"i-1": "InService"})
    assert (host.service_status("web")["release"], host.recorded_events("web")) == (
        NEW,
        ["start first", "term", "start first"],
    )
    assert [event for _, event, _ in targets.events] == ["registered", "healthy"]
