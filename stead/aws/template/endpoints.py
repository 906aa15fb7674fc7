"""Define the VPC endpoints that let hosts reach AWS APIs without internet access.

Interface endpoints are billed per zone and hour, so the template includes only those that the
fleet's options require. The S3 endpoint is free.
"""

from __future__ import annotations

from stead.aws.template.elements import Resource, attribute, ref, resource
from stead.aws.template.network import (
    VPC_CIDR,
    build_ingress_rule,
    build_security_group,
    get_vpc_id,
    list_host_subnet_ids,
    list_route_tables,
)
from stead.aws.template.options import Fleet


def list_required_services(fleet: Fleet) -> list[str]:
    """Return the endpoint names of the AWS services that the hosts call."""
    is_needed_by_service = {
        "autoscaling": True,
        "cloudformation": True,  # New hosts send resource signals.
        "ec2": True,
        "elasticloadbalancing": bool(fleet.port),
        "events": bool(fleet.notify),
        "logs": fleet.cloudwatch,
        "ssm": True,  # Parameter Store holds the cluster's key and the reason for a failed launch.
        "ssmmessages": fleet.session_manager,
        # Members of the cluster verify the identity of new hosts, and hosts assume roles.
        "sts": bool(fleet.proves_identity or fleet.member_roles or fleet.has_service_roles),
    }
    needed_services = {name for name, is_needed in is_needed_by_service.items() if is_needed}
    return sorted(needed_services | set(fleet.more_endpoints))


def build_interface_endpoints(fleet: Fleet) -> dict[str, Resource]:
    if not fleet.vpc_endpoints:
        return {}
    shared = {
        "VpcId": get_vpc_id(fleet),
        "VpcEndpointType": "Interface",
        "PrivateDnsEnabled": True,
        "SubnetIds": list_host_subnet_ids(fleet),
        "SecurityGroupIds": [attribute("GroupId", "EndpointGroup")],
    }
    return {
        # Allow the whole VPC, because private DNS resolves the service names to these endpoints for
        # every host in it.
        "EndpointGroup": build_security_group(
            fleet, "endpoints", [build_ingress_rule(443, description="AWS", CidrIp=VPC_CIDR)]
        ),
        **{
            f"{name.capitalize()}Endpoint": resource(
                "EC2::VPCEndpoint", {"ServiceName": build_service_name(name), **shared}
            )
            for name in list_required_services(fleet)
        },
    }


def build_s3_endpoint(fleet: Fleet) -> dict[str, Resource]:
    """Return an S3 gateway endpoint for all subnets of the fleet's own VPC.

    Depot packages, Stead itself and Amazon Linux packages are all downloaded from S3. A NAT gateway
    would charge for this traffic.
    """
    if fleet.vpc or not (fleet.is_private or fleet.depot_bucket):
        return {}
    tables = [ref(name) for name in list_route_tables(fleet)]
    properties = {
        "VpcId": get_vpc_id(fleet),
        "ServiceName": build_service_name("s3"),
        "VpcEndpointType": "Gateway",
        "RouteTableIds": tables,
    }
    return {"BucketEndpoint": resource("EC2::VPCEndpoint", properties)}


def build_service_name(name: str) -> dict[str, str]:
    return {"Fn::Sub": f"com.amazonaws.${{AWS::Region}}.{name}"}
