"""A service in a target group: registered, healthy, drained; and what is said when AWS refuses."""

import asyncio

import pytest

from steadlib.clouds.aws.client import Aws
from steadlib.errors import DeniedError, NotFoundError
from supervisor.clouds.aws.balancers.target_groups import TargetGroupEntry, TargetGroups
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.service.balancers.registrar import Registrar
from tests.support.aws.fake_aws import query_error
from tests.support.aws.target_groups import TargetGroups as Simulated
from tests.support.aws.target_groups import create_group
from tests.support.waiting import until_async

pytestmark = pytest.mark.slow


class Memory:
    def __init__(self):
        self.target = ""

    def get(self):
        return self.target

    def set(self, target):
        self.target = target


class Host:
    """The services of one host."""

    def __init__(self):
        self.aws, self.port, self.memory = Aws(), 8080, Memory()
        self.groups = TargetGroups(self.aws)

    def at(self, text="aws-target-group:web", memory=None, port=0):
        named = LoadBalancer.parse(text)
        return Registrar(
            TargetGroupEntry(self.groups, named, lambda: port or self.port, memory or self.memory),
            named.drain_s,
        )


def run(work):
    async def main():
        host = Host()
        try:
            return await work(host)
        finally:
            await host.aws.close()

    return asyncio.run(main())


async def healthy(registrar):
    answers = []

    async def register() -> bool:
        answers.append(await registrar.register())
        return answers[-1].ok

    await until_async(
        "the service is registered", register, interval_s=0.05, details=lambda: answers[-1]
    )
    return [answer.reason for answer in answers]


@pytest.fixture
def group(aws, imds):
    imds.be("i-0abc", address="10.0.0.4")
    create_group(aws)
    return Simulated(aws, initial_s=0.2)


def test_registered_healthy_and_drained(aws, group):
    async def work(host):
        told = await healthy(host.at())
        left = await host.at().deregister()
        return told, left, host.memory.target

    told, left, remembered = run(work)
    assert (
        told[0] == "i-0abc:8080 in target group web is registered but is not receiving traffic yet"
    )
    assert "is initial: it has not passed enough health checks yet" in told[1]
    assert told[-1] == "i-0abc:8080 in target group web is healthy"
    assert (left.ok, left.reason, remembered) == (
        True,
        "i-0abc:8080 in target group web is drained",
        "",
    )
    assert [what for _, what, _ in group.events] == [
        "registered",
        "healthy",
        "deregistered",
        "drained",
    ]


def test_a_service_that_is_registered_already_is_left_alone(aws, group):
    async def work(host):
        await healthy(host.at())
        return await host.at().register()  # the next supervisor

    assert run(work).ok
    assert aws.calls["elasticloadbalancing:RegisterTargets"] == 1


def test_one_call_for_all_targets_of_the_host(aws, group):
    """Three services on three ports share the calls."""

    async def work(host):
        found = []
        for port in (1, 2, 3):
            found.append(host.at(memory=Memory(), port=port))
            host.port = port
            await healthy(found[-1])
        aws.calls.clear()
        await asyncio.gather(*(each.register() for each in found))

    run(work)
    assert aws.calls["elasticloadbalancing:DescribeTargetHealth"] <= 1


def test_the_port_that_was_registered_is_deregistered(aws, group):
    async def work(host):
        await healthy(host.at())
        host.port = 9090  # the configuration has changed
        return await host.at().deregister()

    assert run(work).ok
    assert group.events[-1][1:] == ("drained", ("i-0abc", 8080))


def test_a_service_that_moves_to_another_port_leaves_the_old_one(aws, group):
    async def work(host):
        await healthy(host.at())
        host.port = 9090
        await healthy(host.at())

    run(work)
    assert ("deregistered", ("i-0abc", 8080)) in [event[1:] for event in group.events]
    assert group.serving() == [("i-0abc", 9090)]


def test_addresses_for_a_group_that_wants_them(aws, imds):
    imds.be("i-0abc", address="10.0.0.4")
    create_group(aws, "by-address", "ip")
    group = Simulated(aws)
    run(lambda host: healthy(host.at("aws-target-group:by-address")))
    assert group.serving() == [("10.0.0.4", 8080)]


def test_ipv6_addresses(aws, imds):
    """moto has no such groups."""
    imds.be("i-0abc")
    imds.values["meta-data/ipv6"] = "2001:db8:0::4"
    arn, group = create_group(aws, "six", "ip"), Simulated(aws)
    body = (
        "<DescribeTargetGroupsResponse><DescribeTargetGroupsResult><TargetGroups><member>"
        f"<TargetGroupArn>{arn}</TargetGroupArn><TargetGroupName>six</TargetGroupName><Port>80</Port>"
        "<TargetType>ip</TargetType><IpAddressType>ipv6</IpAddressType>"
        "</member></TargetGroups></DescribeTargetGroupsResult></DescribeTargetGroupsResponse>"
    )
    aws.rules.append(
        lambda call: (
            (200, {"Content-Type": "text/xml"}, body.encode())
            if call.action == "DescribeTargetGroups"
            else None
        )
    )
    told = run(lambda host: healthy(host.at(f"aws-target-group:{arn}")))
    assert told[-1] == "[2001:db8::4]:8080 in target group six is healthy"
    assert group.serving() == [("2001:db8::4", 8080)]


def test_a_drain_that_takes_too_long_is_given_up(aws, group):
    group.drain_s = 300.0

    async def work(host):
        await healthy(host.at())
        return await host.at("aws-target-group:web,drain=0.3").deregister()

    answer = run(work)
    assert not answer.ok
    assert "is not drained after 0.3 s: draining: open connections are draining" in answer.reason


def test_a_deleted_group(aws, group):
    async def work(host):
        await healthy(host.at())
        group.deleted = True
        with pytest.raises(NotFoundError, match="target group web: does not exist"):
            await host.at().register()
        return await host.at().deregister()

    answer = run(work)
    assert answer.ok  # nothing sends requests
    assert "is not receiving traffic:" in answer.reason


def test_a_missing_permission_is_named(aws, group):
    aws.rules.insert(
        0,
        lambda call: (
            query_error("AccessDenied", status=403) if call.action == "RegisterTargets" else None
        ),
    )
    with pytest.raises(DeniedError) as caught:
        run(lambda host: host.at().register())
    assert caught.value.next == "allow elasticloadbalancing:RegisterTargets in the role's policy"
