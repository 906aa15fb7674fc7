"""Tests for discovering peers through the EC2 API by tag, region and Auto Scaling group."""

import pytest

from tests.support.aws.fake_aws import query_error
from tests.support.aws.join_source import launch, run

pytestmark = pytest.mark.slow


async def discover_addresses(source):
    return {host for host, _ in await anext(source.addresses())}


def test_tagged_instances_are_found_except_the_local_one(aws, imds):
    async def scenario(connection, create_sources):
        launched = await launch(connection, 3, ring="prod")
        await launch(connection, 1, ring="test")
        imds.set_instance(next(iter(launched)))
        (source,) = create_sources("tag:ring=prod")
        return (
            set(launched.values()),
            await discover_addresses(source),
            next(iter(launched.values())),
        )

    (launched, addresses, own_address), messages = run(scenario)
    assert addresses == launched - {own_address}
    assert not messages


def test_each_region_is_a_source(aws):
    async def scenario(connection, create_sources):
        launched = [
            await launch(connection, 1, region, ring="prod")
            for region in ("eu-west-1", "us-east-1")
        ]
        regional_sources = create_sources("tag:ring=prod,region=eu-west-1,region=us-east-1")
        return (
            [set(instances.values()) for instances in launched],
            [await discover_addresses(source) for source in regional_sources],
            [source.name for source in regional_sources],
        )

    (launched, addresses, names), _ = run(scenario)
    assert addresses == launched
    assert names[1] == "--join ec2:tag:ring=prod,region=eu-west-1,region=us-east-1 (us-east-1)"


def test_found_addresses_are_kept_while_a_permission_is_missing(aws):
    """The failure is logged once, and so is the recovery."""

    async def scenario(connection, create_sources):
        await launch(connection, 2, ring="prod")
        (source,) = create_sources("tag:ring=prod")
        outcomes = [await source.query_once()]
        aws.stub_response("DescribeInstances", query_error("UnauthorizedOperation", status=403))
        outcomes += [await source.query_once(), await source.query_once()]
        aws.rules.clear()
        return outcomes, len(source.candidates), await source.query_once()

    (outcomes, candidate_count, has_recovered), messages = run(scenario)
    assert outcomes == [True, False, False]
    assert candidate_count == 2
    assert has_recovered
    failure_message, recovery_message = messages
    assert failure_message.startswith(
        "AWS ec2:DescribeInstances: this host's IAM role is not allowed to perform this action; "
        "next: allow ec2:DescribeInstances in the role's"
    )
    assert recovery_message == "AWS is responding again"


def test_instances_are_found_by_own_or_named_auto_scaling_group(aws, imds):
    async def scenario(connection, create_sources):
        template = {"LaunchTemplateName": "web", "Version": "1"}
        await connection.call(
            "ec2",
            "CreateLaunchTemplate",
            LaunchTemplateName="web",
            LaunchTemplateData={"ImageId": "ami-12c6146b"},
        )
        for name in ("web", "db"):
            await connection.call(
                "autoscaling",
                "CreateAutoScalingGroup",
                AutoScalingGroupName=name,
                LaunchTemplate=template,
                MinSize=2,
                MaxSize=2,
                AvailabilityZones=["eu-west-1a"],
            )
        groups = await connection.call(
            "autoscaling", "DescribeAutoScalingGroups", AutoScalingGroupNames=["web"]
        )
        own, other = (
            instance["InstanceId"] for instance in groups["AutoScalingGroups"][0]["Instances"]
        )
        imds.set_instance(own)
        own_group, named_group = create_sources("asg") + create_sources("asg:db")
        await own_group.query_once()
        await named_group.query_once()
        return (
            {own: "it is this host", other: "it is running"},
            {instance.name: instance.reason for instance in own_group.candidates},
            named_group.candidates,
        )

    (expected, reasons, others), messages = run(scenario)
    assert reasons == expected, messages
    assert len(others) == 2


def test_instance_outside_an_auto_scaling_group_gets_a_hint(aws, imds):
    async def scenario(connection, create_sources):
        imds.set_instance(next(iter(await launch(connection, ring="prod"))))
        (source,) = create_sources("asg")
        return await source.query_once()

    has_succeeded, messages = run(scenario)
    assert not has_succeeded
    assert (
        "this instance is not in an Auto Scaling group; next: use --join ec2:asg:NAME"
        in messages[0]
    )
