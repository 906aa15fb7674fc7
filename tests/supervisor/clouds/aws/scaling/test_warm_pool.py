"""A supervisor on an instance that waits in a warm pool until its Auto Scaling group needs it."""

import pytest

from hart.root import Root
from tests.support.aws.fixtures import aws, front, imds  # noqa: F401  fixtures

# fixture
from tests.support.aws.scaling_events import departures, neighbour  # noqa: F401
from tests.support.aws.scaling_group import Group
from tests.support.aws.target_groups import TargetGroups, create_group
from tests.support.supervisor.real_supervisor import lay_package, supervised

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
OLD, NEW = "t/web/1.0/20260101000000", "t/web/2.0/20260102000000"
POLICY = {"min_healthy_time": "1s", "deadline": "20s"}


@pytest.mark.parametrize("restarted", [True, False])
def test_a_warm_instance_gets_requests_only_with_the_last_good_release(
    tmp_path,
    neighbour,  # noqa: F811
    aws,  # noqa: F811
    imds,  # noqa: F811
    restarted,
):
    """Its services run before its hook is completed. A rollout does not wait for it. In a
    hibernated instance the processes continue.
    """
    other, options = neighbour
    create_group(aws)
    targets, group, root = TargetGroups(aws), Group(aws), Root(tmp_path / "host")
    for each in (other.root, root):
        lay_package(each, OLD)
    other.load("t/web", strategy="rolling", policy=POLICY)
    group.warm("i-1", imds)
    with supervised(root, "--auto-scaling", *options) as host:
        host.load(
            "t/web", strategy="rolling", policy=POLICY, load_balancers=["aws-target-group:web"]
        )
        host.until("it waits in the pool", lambda: group.states == {"i-1": "Warmed"})
        assert host.row("web")["state"] == "ready"
        assert "its instance waits in a warm pool" in departures(other)[0]
        if restarted:
            assert host.stop() == 0

        for each in (other.root, root):
            lay_package(each, NEW)
        other.ask("deploy start", group="web.default", release=NEW, by="ann")
        other.until(
            "the rollout is done",
            lambda: not other.ask("deploy status", group="web.default")["open"],
        )
        assert other.row("web")["release"] == NEW
        assert targets.events == []

        group.launch("i-1", imds)
        if not restarted:
            assert_in_service(host, group, targets)
            group.warm("i-1", imds, back=True)
            host.until("it is back in the pool", lambda: group.states == {"i-1": "Warmed"})
            assert [what for _, what, _ in targets.events][2:] == ["deregistered", "drained"]
            assert len(host.notes("web")) == 3
    if restarted:
        with supervised(root, "--auto-scaling", *options) as host:
            assert_in_service(host, group, targets)


def assert_in_service(host, group, targets):
    host.until("it is in service", lambda: group.states == {"i-1": "InService"})
    assert (host.row("web")["release"], host.notes("web")) == (
        NEW,
        ["start first", "term", "start first"],
    )
    assert [what for _, what, _ in targets.events] == ["registered", "healthy"]
