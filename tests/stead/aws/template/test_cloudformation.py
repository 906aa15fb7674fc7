"""CloudFormation accepts the template: cfn-lint has AWS's schemas, and moto creates, updates and
deletes the stack.
"""

import asyncio
import warnings

import boto3
import pytest

from stead.aws.template.stack import build_fleet_template
from stead.aws.template.yaml_text import render_yaml
from steadlib.clouds.aws.client import Aws
from supervisor.clouds.aws.permissions import load_permissions
from tests.support.aws.cloudformation import delete_routes, for_moto
from tests.support.aws.fleets import FLEETS

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", FLEETS)
def test_cfn_lint_finds_nothing(name):
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # of its dependencies
        from cfnlint import api

        config = api.ManualArgs(regions=["eu-west-1"])
        text = render_yaml(build_fleet_template(FLEETS[name], load_permissions()))
        assert [
            f"{match.linenumber}: {match.rule.id} {match.message}"
            for match in api.lint(text, config=config)
        ] == []


def existing(aws):
    """What the fleets of existing infrastructure name, made in moto; with each fleet's name for it,
    and its id.
    """

    def client(name):
        return boto3.client(name, endpoint_url=aws.url, region_name="eu-west-1")

    ec2, elb = client("ec2"), client("elbv2")
    network = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
    subnets = [
        ec2.create_subnet(
            VpcId=network, CidrBlock=f"10.0.{number}.0/24", AvailabilityZone=f"eu-west-1{zone}"
        )["Subnet"]["SubnetId"]
        for number, zone in enumerate("ab")
    ]
    group = ec2.create_security_group(GroupName="balancer", Description="balancer", VpcId=network)[
        "GroupId"
    ]
    balancer = elb.create_load_balancer(Name="shop", Subnets=subnets, SecurityGroups=[group])[
        "LoadBalancers"
    ][0]["LoadBalancerArn"]
    targets = elb.create_target_group(Name="shop", Protocol="HTTP", Port=80, VpcId=network)[
        "TargetGroups"
    ][0]["TargetGroupArn"]
    forward = [{"Type": "forward", "TargetGroupArn": targets}]
    listener = elb.create_listener(
        LoadBalancerArn=balancer, Protocol="HTTP", Port=80, DefaultActions=forward
    )["Listeners"][0]["ListenerArn"]
    certificate = client("acm").request_certificate(DomainName="www.example.org")["CertificateArn"]
    return {
        FLEETS["existing-listener"].listener: listener,
        FLEETS["existing-target-group"].existing_target_group: targets,
        FLEETS["graviton-tls"].certificate: certificate,
        "sg-0123456789abcdef0": group,
        "vpc-0123456789abcdef0": network,
        **dict(zip(FLEETS["existing-listener"].subnets, subnets, strict=True)),
    }


@pytest.mark.parametrize("name", FLEETS)
def test_a_stack_is_created_updated_and_deleted(aws, name):
    template, text = for_moto(build_fleet_template(FLEETS[name], load_permissions()))
    for named, made in existing(aws).items():
        text = text.replace(named, made)

    async def main():
        connection = Aws()

        async def call(operation, **parameters):
            return await connection.call(
                "cloudformation", operation, StackName="fleet", **parameters
            )

        async def hosts():
            found = await connection.call("autoscaling", "DescribeAutoScalingGroups")
            groups = [
                each
                for each in found["AutoScalingGroups"]
                if "HostScaling" in each["AutoScalingGroupName"]
            ]
            return [(each["MinSize"], len(each["Instances"])) for each in groups]

        async def run(operation, **given):
            chosen = [
                {"ParameterKey": key, "ParameterValue": value} for key, value in given.items()
            ]
            await call(
                operation, TemplateBody=text, Parameters=chosen, Capabilities=["CAPABILITY_IAM"]
            )
            (found,) = (await call("DescribeStacks"))["Stacks"]
            made = (await call("DescribeStackResources"))["StackResources"]
            assert {each["LogicalResourceId"] for each in made} == set(template["Resources"]), (
                "moto skips a type of resource"
            )
            return found["StackStatus"], {
                each["OutputKey"]: each["OutputValue"] for each in found["Outputs"]
            }

        try:
            status, outputs = await run("CreateStack")
            assert (status, await hosts()) == ("CREATE_COMPLETE", [(3, 3)])
            assert outputs.keys() == template["Outputs"].keys()
            databases = (await connection.call("rds", "DescribeDBInstances"))["DBInstances"]
            assert len(databases) == ("Database" in template["Resources"])
            assert all(
                (each["StorageEncrypted"], each["PubliclyAccessible"]) == (True, False)
                for each in databases
            )
            status, _ = await run("UpdateStack", Hosts="5")
            assert (status, await hosts()) == ("UPDATE_COMPLETE", [(5, 5)])
            await delete_routes(connection, "fleet")
            await call("DeleteStack")
            assert await hosts() == []
            left = await connection.call(
                "ec2", "DescribeVpcs", Filters=[{"Name": "tag:ring", "Values": ["prod"]}]
            )
            assert left["Vpcs"] == []
        finally:
            await connection.close()

    asyncio.run(main())
