"""Supervisors on spot instances that EC2 recommends to replace."""

import json
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime

import pytest

from hart.root import Root
from supervisor.clouds.aws.scaling.core.notices import REBALANCE_PATH
from tests.support.aws.fake_aws import MetadataService, serving
from tests.support.aws.fixtures import aws, front  # noqa: F401  fixtures
from tests.support.aws.scaling_events import spot_notice
from tests.support.aws.scaling_group import Group
from tests.support.ports import free_port
from tests.support.ring.election import are_electors, elect, leads, token
from tests.support.supervisor.real_supervisor import supervised

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def recommendation():
    return json.dumps({"noticeTime": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")})  # noqa: TID251


@contextmanager
def fleet(path, group, count):
    """Spot instances of one ring, each with its metadata service."""
    port = free_port()
    with ExitStack() as stack:
        hosts, services = [], [MetadataService() for _ in range(count)]
        for number, imds in enumerate(services):
            stack.enter_context(serving(imds.server))
            group.launch(f"i-{number}", imds)
            where = (
                [f"--listen-gossip=127.0.0.1:{free_port()}", f"--peer=127.0.0.1:{port}"]
                if number
                else [f"--listen-gossip=127.0.0.1:{port}"]
            )
            env = {
                "AWS_EC2_METADATA_SERVICE_ENDPOINT": imds.url,
                "AWS_EC2_METADATA_DISABLED": "false",
            }
            options = ("--auto-scaling", "--no-mdns", "--http-disable", "--network=local")
            hosts.append(
                stack.enter_context(
                    supervised(Root(path / f"h{number}"), *where, *options, env=env)
                )
            )
        hosts[0].until(
            "all know all",
            lambda: all(host.ask("ring status")["counts"]["alive"] == count for host in hosts),
        )
        yield hosts, services


def test_the_leader_changes_before_its_instance_is_interrupted(tmp_path, aws):  # noqa: F811
    """On the recommendation another host leads, a fourth one elects in its place, and no service
    stops. The notice that comes later finds neither a leader nor an elector there.
    """
    with fleet(tmp_path, Group(aws), 4) as (hosts, services):
        elect(hosts, hosts[:3])
        first, other = hosts[0], hosts[1]
        before = [host.row("web")["pid"] for host in hosts]
        services[0].values[REBALANCE_PATH] = recommendation()
        other.until("another leads", lambda: leads(first, other) is False)
        first.until("its process is told", lambda: first.notes("web")[-1].startswith("hup"))
        assert "EC2 may interrupt this Spot Instance soon" in first.ask("sup status")["at_risk"]
        assert (
            "this host is no longer the leader: lease released: rebalance recommendation"
            in first.log()
        )
        other.until("the others elect", lambda: are_electors(hosts[1:], other))
        assert [(host.row("web")["pid"], host.row("web")["state"]) for host in hosts] == [
            (pid, "ready") for pid in before
        ]
        led = token(other)
        services[0].values["meta-data/spot/instance-action"] = spot_notice()
        assert first.process.wait(60) == 0
        assert token(other) == led
