"""Two supervisors whose services are in one target group."""

from contextlib import ExitStack

import pytest

from hart.root import Root
from supervisor.cluster.balancers import target_health
from tests.support.aws.fake_aws import MetadataService, serving
from tests.support.aws.fixtures import aws, front  # noqa: F401  fixtures
from tests.support.aws.target_groups import TargetGroups, create_group
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import lay_package, supervised

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def answer(host):
    (row,) = host.row("web")["load_balancers"]
    return row.get("ok"), row.get("because", "")


def test_a_target_that_becomes_unhealthy_is_seen_soon(tmp_path, aws, monkeypatch):  # noqa: F811
    """One host looks for both. The other one would look at its own target only after minutes."""
    monkeypatch.setattr(target_health, "GROUP_POLL_S", 3.0)
    create_group(aws)
    sick, port = set(), free_port()
    TargetGroups(aws, healthy=lambda place: place not in sick)
    with ExitStack() as stack:
        hosts = {}
        for number in range(2):
            imds, root = MetadataService(), Root(tmp_path / f"h{number}")
            imds.be(f"i-{number}")
            stack.enter_context(serving(imds.server))
            lay_package(root, "t/web/1/20260101000000")
            where = (
                [f"--listen-gossip=127.0.0.1:{free_port()}", f"--peer=127.0.0.1:{port}"]
                if number
                else [f"--listen-gossip=127.0.0.1:{port}"]
            )
            env = {
                "AWS_EC2_METADATA_SERVICE_ENDPOINT": imds.url,
                "AWS_EC2_METADATA_DISABLED": "false",
            }
            host = stack.enter_context(
                supervised(root, *where, "--no-mdns", "--http-disable", "--network=local", env=env)
            )
            host.load("t/web", load_balancers=["aws-target-group:web"])
            hosts[host.ask("sup status")["member_id"]] = host, (f"i-{number}", 80)
        (first, _), (second, place) = (hosts[each] for each in sorted(hosts))
        first.until("both are healthy", lambda: answer(first)[0] and answer(second)[0])
        sick.add(place)
        second.until("it is seen", lambda: answer(second)[0] is False)
        assert answer(second)[1].startswith(f"{place[0]}:80 in target group web is unhealthy")
        assert answer(first)[0]
        sick.clear()
        second.until("it is healthy again", lambda: answer(second)[0])
