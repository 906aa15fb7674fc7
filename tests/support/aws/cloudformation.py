"""Workarounds for deploying Stead's CloudFormation templates to moto, the AWS emulator."""

from __future__ import annotations

import copy
import re

from stead.aws.template.yaml_text import render_yaml

# moto lacks these resource types. The cfn-lint and Terraform tests cover them.
UNSUPPORTED_TYPES = {
    "AWS::AutoScaling::ScalingPolicy",
    "AWS::AutoScaling::WarmPool",
    "AWS::S3::BucketPolicy",
}


def adapt_for_moto(template):
    """Return a copy of the template that moto can deploy, and its YAML text.

    This removes unsupported types, and replaces references to database attributes and to another
    subnet's availability zone.
    """
    adapted = copy.deepcopy(template)
    resources = adapted["Resources"] = {
        name: resource
        for name, resource in adapted["Resources"].items()
        if resource["Type"] not in UNSUPPORTED_TYPES
    }
    for resource in resources.values():
        match resource["Properties"].get("AvailabilityZone"):
            case {"Fn::GetAtt": [str(other), _]} if (
                "AvailabilityZone" in resources[other]["Properties"]
            ):
                resource["Properties"]["AvailabilityZone"] = resources[other]["Properties"][
                    "AvailabilityZone"
                ]
    secret = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:catalog"
    return adapted, re.sub(
        r"!GetAtt Database\.[\w.]+|\$\{Database\.[\w.]+\}", secret, render_yaml(adapted)
    )


async def delete_routes(connection, stack):
    """Delete the stack's route tables.

    Unlike CloudFormation, moto leaves them behind and then refuses to delete their VPC.
    """
    resources = (
        await connection.call("cloudformation", "DescribeStackResources", StackName=stack)
    )["StackResources"]
    for table in [
        resource["PhysicalResourceId"]
        for resource in resources
        if resource.get("ResourceType") == "AWS::EC2::RouteTable"
    ]:
        (details,) = (await connection.call("ec2", "DescribeRouteTables", RouteTableIds=[table]))[
            "RouteTables"
        ]
        for association in details["Associations"]:
            await connection.call(
                "ec2",
                "DisassociateRouteTable",
                AssociationId=association["RouteTableAssociationId"],
            )
        await connection.call("ec2", "DeleteRouteTable", RouteTableId=table)
