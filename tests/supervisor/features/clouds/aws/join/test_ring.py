"""Tests in which real supervisors form a ring from an EC2 tag, without --peer or multicast."""

from __future__ import annotations

import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.aws.fake_aws import AwsProxy, Call, HttpResponse, query_error
from tests.support.aws.instances import Instances, crash
from tests.support.ring.election import GROUP, are_electors, elect_leader, is_leader
from tests.support.supervisor.real_supervisor import STEAD, RealSupervisor, install_package

pytestmark = pytest.mark.slow


@pytest.fixture
def fleet(aws: AwsProxy, tmp_path: Path) -> Iterator[Instances]:
    with ExitStack() as stack:
        yield Instances(aws, tmp_path, stack)


def count_alive(host: RealSupervisor) -> int:
    count: int = host.send_command("ring status")["counts"]["alive"]
    return count


@pytest.mark.timeout(600)
def test_a_terminated_instance_leaves_the_ring_and_a_stopped_one_stays(fleet):
    """A member is removed only when AWS confirms the termination, not for being unreachable.

    The terminated host was a leader, so other hosts take over its leadership and its vote. The
    stopped host keeps its vote.
    """
    instances = [fleet.launch() for _ in range(4)]
    hosts = [fleet.start(*instance) for instance in instances]
    for host in hosts:
        host.until("all are alive", lambda host=host: count_alive(host) == 4)
    hosts[0].until(
        "all hosts have published their instance", lambda: len(list_instance_records(hosts[0])) == 4
    )
    elect_leader(hosts, [hosts[3], *hosts[:2]])
    fleet.terminate(instances[3][0])
    crash(hosts[3])
    for host in hosts[:3]:
        host.until(
            "the terminated host has departed",
            lambda host=host: host.send_command("ring status")["counts"]["departed"] == 1,
        )
        (away,) = host.send_command("ring status")["away"]
        assert f"its instance {instances[3][0]} was terminated" in away["because"]
    hosts[0].until("another host is the leader", lambda: is_leader(hosts[2], hosts[0]) is not None)
    hosts[0].until("the third host is an elector", lambda: are_electors(hosts[:3], hosts[0]))
    fleet.stop(instances[2][0])
    calls = fleet.aws.calls.total()
    crash(hosts[2])
    hosts[0].until(
        "the stopped instance has been looked up", lambda: fleet.aws.calls.total() > calls
    )
    assert len(hosts[0].send_command("lease status", group=GROUP)["electors"]) == 3
    (removal,) = hosts[0].send_command("ring records", prefix="ring/departed")["rows"]
    assert removal["version"] == "1"
    rows = {
        row["candidate"]: row["because"]
        for source in hosts[0].send_command("ring explain")["sources"]
        for row in source["candidates"]
    }
    assert rows[instances[0][0]] == "it is this host"
    assert rows[instances[1][0]].startswith("it is running; member ")
    assert rows[instances[2][0]] == "it is stopped"


def list_instance_records(host: RealSupervisor) -> list[str]:
    return [
        row["key"]
        for row in host.send_command("ring records", prefix="member/")["rows"]
        if row["key"].endswith("/ec2")
    ]


@pytest.mark.timeout(600)
def test_a_new_host_waits_for_the_last_good_state_while_aws_does_not_answer(
    aws: AwsProxy, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The new host must not start the newer release on its disk, which may be broken."""
    monkeypatch.setattr("supervisor.cluster.census_sync.INITIAL_SYNC_WAIT_S", 0.5)
    with ExitStack() as stack:
        fleet = Instances(aws, tmp_path, stack)
        old = fleet.launch()
        install_package(Root(tmp_path / old[0]), "t/web/1.0/20260101000001")
        first = fleet.start(*old)
        first.load("t/web", strategy="rolling", wait_s=0)
        first.until_state("web", "ready")

        new = fleet.launch()
        for number in (1, 2):
            install_package(Root(tmp_path / new[0]), f"t/web/1.0/2026010100000{number}")
        aws.stub_response("DescribeInstances", query_error("RequestLimitExceeded", status=503))
        second = fleet.start(*new)
        second.load("t/web", strategy="rolling", wait_s=0)
        second.until(
            "the host reports why it is waiting",
            lambda: (
                "is waiting for the last good state of web.default: --join ec2:"
                in str(second.service_status("web"))
            ),
        )
        aws.rules.clear()
        assert second.until_state("web", "ready")["release"] == "t/web/1.0/20260101000001"
        assert second.recorded_events("web") == ["start first"]


@pytest.mark.timeout(600)
def test_nine_hosts_that_start_together_find_each_other(fleet):
    """Half of the API calls are throttled. A tenth host with another ring's tag must not join."""
    fleet.stead = STEAD  # Forking is unsafe here, because other threads may hold locks.
    rng = random.Random(1)

    def throttle(_: Call) -> HttpResponse | None:
        return query_error("RequestLimitExceeded", status=503) if rng.random() < 0.5 else None

    instances = [fleet.launch() for _ in range(9)]
    other = fleet.launch("test")
    fleet.aws.rules.append(throttle)
    with ThreadPoolExecutor(10) as threads:
        outsider = threads.submit(fleet.start, *other, ring="test")
        hosts = list(threads.map(lambda instance: fleet.start(*instance), instances))
        for host in hosts:
            host.until("all nine are alive", lambda host=host: count_alive(host) == 9)
        assert count_alive(outsider.result()) == 1
