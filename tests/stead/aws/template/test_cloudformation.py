"""Tests that the generated CloudFormation templates are valid. cfn-lint checks them against
AWS's schemas, and moto creates, updates and deletes the stacks.
"""

import asyncio
import warnings

import boto3
import pytest

from stead.aws.template.stack import build_fleet_template
from stead.aws.template.yaml_text import render_yaml
from steadlib.clouds.aws.client import Aws
from supervisor.features.clouds.aws.permissions import load_permissions
from tests.support.aws.cloudformation import adapt_for_moto, delete_routes
from tests.support.aws.fleets import FLEETS

pytestmark = pytest.mark.slow
# These differ from other samples only in the hosts' image, CPU architecture and installation
# script, none of which moto uses.
LINT_ONLY = {"archive", "archive-of-a-server", "image", "image-and-archive"}


@pytest.mark.parametrize("name", FLEETS)
def test_template_passes_cfn_lint(name):
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # The dependencies of cfn-lint emit warnings.
        from cfnlint import api

        config = api.ManualArgs(regions=["eu-west-1"])
        text = render_yaml(build_fleet_template(FLEETS[name], load_permissions()))
        assert [
            f"{match.linenumber}: {match.rule.id} {match.message}"
            for match in api.lint(text, config=config)
        ] == []


def create_existing_resources(aws):
    """Create the resources that the sample fleets refer to, and map placeholder IDs to real IDs."""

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


@pytest.mark.parametrize("name", [name for name in FLEETS if name not in LINT_ONLY])
def test_a_stack_is_created_updated_and_deleted(aws, name):
    fleet = FLEETS[name]
    sizes = {group.qualify("Hosts"): "5" for group in fleet.list_groups()}
    template, text = adapt_for_moto(build_fleet_template(fleet, load_permissions()))
    if fleet.vpc or fleet.certificate:
        for placeholder, resource_id in create_existing_resources(aws).items():
            text = text.replace(placeholder, resource_id)

    async def main():
        connection = Aws()

        async def call(operation, **parameters):
            return await connection.call(
                "cloudformation", operation, StackName="fleet", **parameters
            )

        async def get_group_sizes():
            """Return the minimum size and the instance count of each group of service hosts."""
            response = await connection.call("autoscaling", "DescribeAutoScalingGroups")
            groups = [
                group
                for group in response["AutoScalingGroups"]
                if "HostScaling" in group["AutoScalingGroupName"]
            ]
            return [(group["MinSize"], len(group["Instances"])) for group in groups]

        async def deploy(operation, **values):
            stack_parameters = [
                {"ParameterKey": key, "ParameterValue": value} for key, value in values.items()
            ]
            await call(
                operation,
                TemplateBody=text,
                Parameters=stack_parameters,
                Capabilities=["CAPABILITY_NAMED_IAM" if fleet.roles else "CAPABILITY_IAM"],
            )
            (stack,) = (await call("DescribeStacks"))["Stacks"]
            resources = (await call("DescribeStackResources"))["StackResources"]
            assert {resource["LogicalResourceId"] for resource in resources} == set(
                template["Resources"]
            ), "moto skips a type of resource"
            return stack["StackStatus"], {
                output["OutputKey"]: output["OutputValue"] for output in stack["Outputs"]
            }

        try:
            status, outputs = await deploy("CreateStack")
            assert (status, await get_group_sizes()) == ("CREATE_COMPLETE", [(3, 3)] * len(sizes))
            assert outputs.keys() == template["Outputs"].keys()
            databases = (await connection.call("rds", "DescribeDBInstances"))["DBInstances"]
            # There is one database if the template declares it, and otherwise none.
            assert len(databases) == ("Database" in template["Resources"])
            assert all(
                (database["StorageEncrypted"], database["PubliclyAccessible"]) == (True, False)
                for database in databases
            )
            status, _ = await deploy("UpdateStack", **sizes)
            assert (status, await get_group_sizes()) == ("UPDATE_COMPLETE", [(5, 5)] * len(sizes))
            await delete_routes(connection, "fleet")
            await call("DeleteStack")
            assert await get_group_sizes() == []
            remaining = await connection.call(
                "ec2", "DescribeVpcs", Filters=[{"Name": "tag:ring", "Values": ["prod"]}]
            )
            assert remaining["Vpcs"] == []
        finally:
            await connection.close()

    asyncio.run(main())
