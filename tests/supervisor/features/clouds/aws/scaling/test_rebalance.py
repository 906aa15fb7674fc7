"""Test that a leader hands over when its Spot Instance gets an EC2 rebalance recommendation.

Electors are the hosts that vote in a service group's leader election.
"""

import json
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime

import pytest

from hart.root import Root
from supervisor.features.clouds.aws.scaling.core.notices import REBALANCE_PATH
from tests.support.aws.account.standalone import ScalingGroup
from tests.support.aws.fake_aws import MetadataService, serving
from tests.support.aws.scaling_events import make_spot_notice
from tests.support.ports import free_port
from tests.support.ring.election import are_electors, elect_leader, get_fencing_token, is_leader
from tests.support.supervisor.real_supervisor import run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def make_recommendation():
    return json.dumps({"noticeTime": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")})  # noqa: TID251


@contextmanager
def start_hosts(path, group, count):
    """Start a ring of supervisors, and yield them with their metadata services."""
    port = free_port()
    with ExitStack() as stack:
        hosts, metadata_services = [], [MetadataService() for _ in range(count)]
        for number, imds in enumerate(metadata_services):
            stack.enter_context(serving(imds.server))
            group.launch(f"i-{number}", imds)
            gossip_options = (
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
                    run_supervisor(Root(path / f"h{number}"), *gossip_options, *options, env=env)
                )
            )
        hosts[0].until(
            "all hosts have joined the ring",
            lambda: all(
                host.send_command("ring status")["counts"]["alive"] == count for host in hosts
            ),
        )
        yield hosts, metadata_services


def test_the_leader_changes_before_its_instance_is_interrupted(tmp_path, aws):
    """The host gives up its leadership and its vote without stopping any service.

    The later interruption therefore causes no new election.
    """
    with start_hosts(tmp_path, ScalingGroup(aws), 4) as (hosts, metadata_services):
        elect_leader(hosts, hosts[:3])
        first, other = hosts[0], hosts[1]
        pids = [host.service_status("web")["pid"] for host in hosts]
        metadata_services[0].values[REBALANCE_PATH] = make_recommendation()
        other.until("another host is the leader", lambda: is_leader(first, other) is False)
        first.until(
            "the old leader's service is reloaded",
            lambda: first.recorded_events("web")[-1].startswith("hup"),
        )
        assert (
            "EC2 may interrupt this Spot Instance soon"
            in first.send_command("sup status")["at_risk"]
        )
        assert (
            "this host is no longer the leader: lease released: rebalance recommendation"
            in first.log()
        )
        other.until("the other hosts are the electors", lambda: are_electors(hosts[1:], other))
        assert [
            (host.service_status("web")["pid"], host.service_status("web")["state"])
            for host in hosts
        ] == [(pid, "ready") for pid in pids]
        lease_token = get_fencing_token(other)
        metadata_services[0].values["meta-data/spot/instance-action"] = make_spot_notice()
        assert first.process.wait(60) == 0
        assert get_fencing_token(other) == lease_token
