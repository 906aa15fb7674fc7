"""The discovery source asks AWS: by tag, by group, in several regions and accounts; what fails is
said once and tried again.
"""

import pytest

from tests.support.aws.fake_aws import query_error
from tests.support.aws.join_source import launch, run

pytestmark = pytest.mark.slow


async def first(source):
    return {host for host, _ in await anext(source.addresses())}


def test_instances_with_the_tag_but_this_one(aws, imds):
    async def work(connection, sources):
        made = await launch(connection, 3, ring="prod")
        await launch(connection, 1, ring="test")
        imds.be(next(iter(made)))
        (source,) = sources("tag:ring=prod")
        return set(made.values()), await first(source), next(iter(made.values()))

    (made, found, own), said = run(work)
    assert found == made - {own}
    assert not said


def test_each_region_is_a_source(aws):
    async def work(connection, sources):
        made = [
            await launch(connection, 1, region, ring="prod")
            for region in ("eu-west-1", "us-east-1")
        ]
        asked = sources("tag:ring=prod,region=eu-west-1,region=us-east-1")
        return (
            [set(each.values()) for each in made],
            [await first(source) for source in asked],
            [source.name for source in asked],
        )

    (made, found, names), _ = run(work)
    assert found == made
    assert names[1] == "--join ec2:tag:ring=prod,region=eu-west-1,region=us-east-1 (us-east-1)"


def test_found_addresses_are_kept_while_a_permission_is_missing(aws):
    async def work(connection, sources):
        await launch(connection, 2, ring="prod")
        (source,) = sources("tag:ring=prod")
        found = [await source.query_once()]
        aws.refuse("DescribeInstances", query_error("UnauthorizedOperation", status=403))
        found += [await source.query_once(), await source.query_once()]
        aws.rules.clear()
        return found, len(source.candidates), await source.query_once()

    (found, kept, again), said = run(work)
    assert found == [True, False, False]
    assert kept == 2
    assert again
    missing, well = said
    assert missing.startswith(
        "AWS ec2:DescribeInstances: this host's IAM role is not allowed to perform this action; "
        "next: allow ec2:DescribeInstances in the role's"
    )
    assert well == "AWS is responding again"


def test_the_group_of_this_instance(aws, imds):
    async def work(connection, sources):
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
        own, other = (each["InstanceId"] for each in groups["AutoScalingGroups"][0]["Instances"])
        imds.be(own)
        own_group, named = sources("asg") + sources("asg:db")
        await own_group.query_once()
        await named.query_once()
        return (
            {own: "it is this host", other: "it is running"},
            {each.name: each.reason for each in own_group.candidates},
            named.candidates,
        )

    (wanted, found, others), said = run(work)
    assert found == wanted, said
    assert len(others) == 2


def test_an_instance_in_no_group_is_told_so(aws, imds):
    async def work(connection, sources):
        imds.be(next(iter(await launch(connection, ring="prod"))))
        (source,) = sources("asg")
        return await source.query_once()

    found, said = run(work)
    assert not found
    assert "this instance is not in an Auto Scaling group; next: use --join ec2:asg:NAME" in said[0]
