"""Tests for registering, health-checking and draining a service in an ELB target group."""

import asyncio

import pytest

from steadlib.clouds.aws.client import Aws
from steadlib.errors import DeniedError
from supervisor.features.clouds.aws.balancers.target_groups import TargetGroupEntry, TargetGroups
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.service.balancers.registrar import Registrar
from tests.support.aws.account.standalone import TargetGroup
from tests.support.aws.fake_aws import query_error
from tests.support.errors import raises_error
from tests.support.waiting import until_async

pytestmark = pytest.mark.slow


class TargetStore:
    """An in-memory record of the target that a host has registered."""

    def __init__(self):
        self.target = ""

    def get(self):
        return self.target

    def set(self, target):
        self.target = target


class Host:
    """The AWS connection and registration state of one host."""

    def __init__(self):
        self.aws, self.port, self.memory = Aws(), 8080, TargetStore()
        self.groups = TargetGroups(self.aws)

    def make_registrar(self, text="aws-target-group:web", memory=None, port=0):
        balancer = LoadBalancer.parse(text)
        return Registrar(
            TargetGroupEntry(
                self.groups, balancer, lambda: port or self.port, memory or self.memory
            ),
            balancer.drain_s,
        )


def run(scenario):
    async def main():
        host = Host()
        try:
            return await scenario(host)
        finally:
            await host.aws.close()

    return asyncio.run(main())


async def register_until_healthy(registrar):
    """Register the target, wait until it is healthy, and return all status messages."""
    results = []

    async def register() -> bool:
        results.append(await registrar.register())
        return results[-1].ok

    await until_async(
        "the service is registered", register, interval_s=0.05, details=lambda: results[-1]
    )
    return [result.reason for result in results]


@pytest.fixture
def group(aws, imds):
    imds.set_instance("i-0abc", address="10.0.0.4")
    return TargetGroup(aws, initial_s=0.2)


def test_target_is_registered_becomes_healthy_and_drains(aws, group):
    async def scenario(host):
        messages = await register_until_healthy(host.make_registrar())
        deregistration = await host.make_registrar().deregister()
        return messages, deregistration, host.memory.target

    messages, deregistration, stored_target = run(scenario)
    assert (
        messages[0]
        == "i-0abc:8080 in target group web is registered but is not receiving traffic yet"
    )
    assert "is initial: it has not passed enough health checks yet" in messages[1]
    assert messages[-1] == "i-0abc:8080 in target group web is healthy"
    assert (deregistration.ok, deregistration.reason, stored_target) == (
        True,
        "i-0abc:8080 in target group web is drained",
        "",
    )
    assert [event for _, event, _ in group.events] == [
        "registered",
        "healthy",
        "deregistered",
        "drained",
    ]


def test_registered_target_is_not_registered_again(aws, group):
    async def scenario(host):
        await register_until_healthy(host.make_registrar())
        return await host.make_registrar().register()  # This simulates a restarted supervisor.

    assert run(scenario).ok
    assert aws.calls["elasticloadbalancing:RegisterTargets"] == 1


def test_targets_of_one_host_share_a_health_request(aws, group):
    async def scenario(host):
        registrars = []
        for port in (1, 2, 3):
            registrars.append(host.make_registrar(memory=TargetStore(), port=port))
            await register_until_healthy(registrars[-1])
        host.groups.clear_cached_readings()
        aws.calls.clear()
        return await asyncio.gather(*(registrar.register() for registrar in registrars))

    assert [result.ok for result in run(scenario)] == [True, True, True]
    assert aws.calls["elasticloadbalancing:DescribeTargetHealth"] == 1


def test_the_port_that_was_registered_is_deregistered(aws, group):
    async def scenario(host):
        await register_until_healthy(host.make_registrar())
        host.port = 9090  # the configuration has changed
        return await host.make_registrar().deregister()

    assert run(scenario).ok
    assert group.events[-1][1:] == ("drained", ("i-0abc", 8080))


def test_port_change_deregisters_the_old_port(aws, group):
    async def scenario(host):
        await register_until_healthy(host.make_registrar())
        host.port = 9090
        await register_until_healthy(host.make_registrar())

    run(scenario)
    assert ("deregistered", ("i-0abc", 8080)) in [event[1:] for event in group.events]
    assert group.serving() == [("i-0abc", 9090)]


def test_ip_target_group_registers_the_host_address(aws, imds):
    imds.set_instance("i-0abc", address="10.0.0.4")
    group = TargetGroup(aws, "by-address", TargetType="ip")
    run(lambda host: register_until_healthy(host.make_registrar("aws-target-group:by-address")))
    assert group.serving() == [("10.0.0.4", 8080)]


def test_ipv6_target_group_registers_the_ipv6_address(aws, imds):
    imds.set_instance("i-0abc")
    imds.values["meta-data/ipv6"] = "2001:db8:0::4"
    group = TargetGroup(aws, "six", TargetType="ip", IpAddressType="ipv6")
    arn = group.resource.id
    messages = run(
        lambda host: register_until_healthy(host.make_registrar(f"aws-target-group:{arn}"))
    )
    assert messages[-1] == "[2001:db8::4]:8080 in target group six is healthy"
    assert group.serving() == [("2001:db8::4", 8080)]


def test_draining_times_out(aws, imds):
    imds.set_instance("i-0abc")
    TargetGroup(aws, drain_s=300.0)

    async def scenario(host):
        await register_until_healthy(host.make_registrar())
        return await host.make_registrar("aws-target-group:web,drain=0.3").deregister()

    result = run(scenario)
    assert not result.ok
    assert "is not drained after 0.3 s: draining: open connections are draining" in result.reason


def test_deleted_group_fails_registration_but_not_deregistration(aws, group):
    async def scenario(host):
        await register_until_healthy(host.make_registrar())
        group.cloud.resources.remove(group.resource)
        with raises_error("not_found", thing="target group web"):
            await host.make_registrar().register()
        return await host.make_registrar().deregister()

    result = run(scenario)
    assert result.ok  # A deleted group sends no traffic, so there is nothing to drain.
    assert "is not receiving traffic:" in result.reason


def test_a_missing_permission_is_named(aws, group):
    aws.rules.insert(
        0,
        lambda call: (
            query_error("AccessDenied", status=403) if call.action == "RegisterTargets" else None
        ),
    )
    with pytest.raises(DeniedError) as caught:
        run(lambda host: host.make_registrar().register())
    assert caught.value.next == "allow elasticloadbalancing:RegisterTargets in the role's policy"
