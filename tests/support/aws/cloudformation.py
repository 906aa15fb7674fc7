"""DESCRIBE ME."""

from __future__ import annotations

import copy
import re

from stead.aws.template.yaml_text import render_yaml

# what moto does not have; cfn-lint above, and Terraform in test_terraform.py, look at these
MISSING = {"AWS::AutoScaling::ScalingPolicy", "AWS::AutoScaling::WarmPool", "AWS::S3::BucketPolicy"}


def for_moto(template):
    """The template without what moto cannot do: some types, attributes of databases, and the zone
    of another subnet.
    """
    found = copy.deepcopy(template)
    resources = found["Resources"] = {
        name: each for name, each in found["Resources"].items() if each["Type"] not in MISSING
    }
    for each in resources.values():
        match each["Properties"].get("AvailabilityZone"):
            case {"Fn::GetAtt": [str(other), _]} if (
                "AvailabilityZone" in resources[other]["Properties"]
            ):
                each["Properties"]["AvailabilityZone"] = resources[other]["Properties"][
                    "AvailabilityZone"
                ]
    secret = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:catalog"
    return found, re.sub(
        r"!GetAtt Database\.[\w.]+|\$\{Database\.[\w.]+\}", secret, render_yaml(found)
    )


async def delete_routes(connection, stack):
    """As CloudFormation does. moto leaves route tables, and then refuses to delete their
    network.
    """
    made = (await connection.call("cloudformation", "DescribeStackResources", StackName=stack))[
        "StackResources"
    ]
    for table in [
        each["PhysicalResourceId"]
        for each in made
        if each.get("ResourceType") == "AWS::EC2::RouteTable"
    ]:
        (found,) = (await connection.call("ec2", "DescribeRouteTables", RouteTableIds=[table]))[
            "RouteTables"
        ]
        for each in found["Associations"]:
            await connection.call(
                "ec2", "DisassociateRouteTable", AssociationId=each["RouteTableAssociationId"]
            )
        await connection.call("ec2", "DeleteRouteTable", RouteTableId=table)
