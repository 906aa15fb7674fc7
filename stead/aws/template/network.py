"""Define the VPC, subnets and security groups of a fleet.

By default, hosts have public addresses and reach AWS APIs and package indexes directly, because a
NAT gateway costs more than small hosts do. Security groups restrict inbound traffic. With NAT
gateways or VPC endpoints, the hosts are placed in private subnets instead.

Resources are named after the public subnet of their zone. For `SubnetA`, the logical IDs are:

    SubnetARoutes                association of the public subnet with the route table `Routes`
    SubnetANat, SubnetAAddress   NAT gateway and its Elastic IP address
    HostSubnetA                  private subnet
    HostSubnetATable             route table of the private subnet
    HostSubnetARoutes            association of the private subnet with that table
    HostSubnetAWay               route from that table to a NAT gateway

`fleet` has the template's options. Its `own_stack` is set if `stead apply` manages the stack, and
is None for `stead aws template`.
"""

from __future__ import annotations

from ipaddress import IPv4Network
from typing import Any, Final

from depot.routes import DEFAULT_PORT as DEPOT_PORT
from stead.aws.template.elements import Resource, Value, attribute, ref, resource
from stead.aws.template.options import Fleet, build_tags
from supervisor.gossip.discovery.source import DEFAULT_PORT as RING_PORT

VPC_CIDR: Final = "10.64.0.0/16"
# The availability zone index and the CIDR range of each public subnet.
PUBLIC_SUBNETS: Final = {
    "SubnetA": (0, "10.64.0.0/20"),
    "SubnetB": (1, "10.64.16.0/20"),
    "SubnetC": (2, "10.64.48.0/20"),
}
# The CIDR range of the private subnet that is in the same zone as each public subnet.
HOST_SUBNETS: Final = {
    "SubnetA": "10.64.64.0/20",
    "SubnetB": "10.64.80.0/20",
    "SubnetC": "10.64.96.0/20",
}
ANY_ADDRESS: Final = "0.0.0.0/0"


def get_vpc_id(fleet: Fleet) -> Any:
    return fleet.vpc or ref("Network")


def list_public_subnet_names(fleet: Fleet) -> list[str]:
    """Return the logical IDs of the public subnets that the stack creates."""
    if fleet.vpc:
        return []
    return list(PUBLIC_SUBNETS)[: fleet.zones]


def list_subnet_ids(fleet: Fleet) -> list[Any]:
    return list(fleet.subnets) or [ref(name) for name in list_public_subnet_names(fleet)]


def list_host_subnet_ids(fleet: Fleet) -> list[Any]:
    if fleet.vpc:
        return list_subnet_ids(fleet)
    prefix = "Host" if fleet.is_private else ""
    return [ref(prefix + name) for name in list_public_subnet_names(fleet)[: fleet.host_zones]]


def select_zone(index: int) -> Value:
    return {"Fn::Select": [index, {"Fn::GetAZs": ""}]}


def list_route_tables(fleet: Fleet) -> list[str]:
    """Return the logical IDs of the route tables that the stack creates."""
    tables = ["Routes"]
    if fleet.is_private:
        tables += [f"Host{name}Table" for name in list_public_subnet_names(fleet)]
    return tables


def list_egress_resources(fleet: Fleet) -> list[str]:
    """Return the logical IDs of the resources that provide outbound connectivity.

    They must exist before a host installs packages, and until it has notified its peers and AWS of
    its termination.
    """
    names = list_public_subnet_names(fleet)
    if not names:
        return []
    logical_ids = ["DefaultRoute", *(f"{name}Routes" for name in names)]
    if fleet.is_private:
        logical_ids += [f"Host{name}Routes" for name in names]
    if fleet.nat_gateways:
        logical_ids += [f"Host{name}Way" for name in names]  # The routes to the NAT gateways.
    return logical_ids


def build_private_network(fleet: Fleet) -> dict[str, Resource]:
    """Return the hosts' private subnets, with their routes and NAT gateways.

    These subnets cannot be reached from the internet, and can reach it only through a NAT gateway.
    """
    resources = _build_nat_gateways(fleet)
    names = list_public_subnet_names(fleet)
    for index, name in enumerate(names):
        resources[f"Host{name}"] = resource(
            "EC2::Subnet",
            {
                "VpcId": ref("Network"),
                "AvailabilityZone": attribute("AvailabilityZone", name),
                "CidrBlock": HOST_SUBNETS[name],
                "Tags": build_tags(fleet, f"host-{name.lower()}"),
            },
        )
        resources[f"Host{name}Table"] = resource(
            "EC2::RouteTable", {"VpcId": ref("Network"), "Tags": build_tags(fleet, "host-routes")}
        )
        if fleet.nat_gateways:
            # A zone without a NAT gateway of its own uses the last one.
            gateway_subnet = names[min(index, fleet.nat_gateways - 1)]
            gateway = ref(f"{gateway_subnet}Nat")
            route = {
                "RouteTableId": ref(f"Host{name}Table"),
                "DestinationCidrBlock": ANY_ADDRESS,
                "NatGatewayId": gateway,
            }
            resources[f"Host{name}Way"] = resource("EC2::Route", route)
        resources[f"Host{name}Routes"] = resource(
            "EC2::SubnetRouteTableAssociation",
            {"SubnetId": ref(f"Host{name}"), "RouteTableId": ref(f"Host{name}Table")},
        )
    return resources


def _build_nat_gateways(fleet: Fleet) -> dict[str, Resource]:
    """Return the NAT gateways and their addresses, one in each of the first public subnets."""
    resources: dict[str, Resource] = {}
    for name in list_public_subnet_names(fleet)[: fleet.nat_gateways]:
        resources[f"{name}Address"] = resource(
            "EC2::EIP",
            {"Domain": "vpc", "Tags": build_tags(fleet, "nat")},
            DependsOn="GatewayAttachment",
        )
        resources[f"{name}Nat"] = resource(
            "EC2::NatGateway",
            {
                "SubnetId": ref(name),
                "AllocationId": attribute("AllocationId", f"{name}Address"),
                "Tags": build_tags(fleet, "nat"),
            },
            DependsOn=["DefaultRoute", f"{name}Routes"],
        )
    return resources


def build_network_resources(fleet: Fleet) -> dict[str, Resource]:
    """Return a VPC with a public subnet per zone, or {} if an existing VPC is used."""
    if fleet.vpc:
        return {}
    resources = {
        "Network": resource(
            "EC2::VPC",
            {
                "CidrBlock": VPC_CIDR,
                "EnableDnsSupport": True,
                "EnableDnsHostnames": True,
                "Tags": build_tags(fleet, "network"),
            },
        ),
        "Gateway": resource("EC2::InternetGateway", {"Tags": build_tags(fleet, "gateway")}),
        "GatewayAttachment": resource(
            "EC2::VPCGatewayAttachment",
            {"VpcId": ref("Network"), "InternetGatewayId": ref("Gateway")},
        ),
        "Routes": resource(
            "EC2::RouteTable", {"VpcId": ref("Network"), "Tags": build_tags(fleet, "routes")}
        ),
        "DefaultRoute": resource(
            "EC2::Route",
            {
                "RouteTableId": ref("Routes"),
                "DestinationCidrBlock": ANY_ADDRESS,
                "GatewayId": ref("Gateway"),
            },
            DependsOn="GatewayAttachment",
        ),
    }
    resources |= _build_public_subnets(fleet)
    if fleet.is_private:
        resources |= build_private_network(fleet)
    return resources


def _build_public_subnets(fleet: Fleet) -> dict[str, Resource]:
    resources: dict[str, Resource] = {}
    for name in list_public_subnet_names(fleet):
        zone_index, cidr = PUBLIC_SUBNETS[name]
        resources[name] = resource(
            "EC2::Subnet",
            {
                "VpcId": ref("Network"),
                "AvailabilityZone": select_zone(zone_index),
                "CidrBlock": cidr,
                "MapPublicIpOnLaunch": True,
                "Tags": build_tags(fleet, name.lower()),
            },
        )
        resources[f"{name}Routes"] = resource(
            "EC2::SubnetRouteTableAssociation",
            {"SubnetId": ref(name), "RouteTableId": ref("Routes")},
        )
    return resources


def build_ingress_rule(
    port: int, *, description: str, protocol: str = "tcp", **source: Value
) -> dict[str, object]:
    """Return an ingress rule that opens one port to `source`.

    EC2 requires CIDR notation even for a single address.
    """
    if "CidrIp" in source:
        source["CidrIp"] = str(IPv4Network(source["CidrIp"]))
    return {
        "Description": description,
        "IpProtocol": protocol,
        "FromPort": port,
        "ToPort": port,
        **source,
    }


def build_security_group(fleet: Fleet, purpose: str, ingress: list[dict[str, object]]) -> Resource:
    rules = {"SecurityGroupIngress": ingress} if ingress else {}
    return resource(
        "EC2::SecurityGroup",
        {
            "GroupDescription": f"{purpose} of ring {fleet.ring}",
            "VpcId": get_vpc_id(fleet),
            **rules,
            "Tags": build_tags(fleet, purpose),
        },
    )


def build_security_groups(fleet: Fleet) -> dict[str, Resource]:
    """Return security groups that open only the required ports.

    The port on which the hosts form their ring is open between hosts. The application's port is
    open to the load balancer, and the port of the depot to the hosts. In a stack of `stead apply`,
    role_security_groups.py has the rules for services.
    """
    host_rules: list[dict[str, object]] = []
    resources: dict[str, Resource] = {}
    if fleet.balancer_source:
        is_security_group = fleet.balancer_source.startswith("sg-")
        source_key = "SourceSecurityGroupId" if is_security_group else "CidrIp"
        source = {source_key: fleet.balancer_source}
        host_rules.append(build_ingress_rule(fleet.port, description="application", **source))
    if fleet.creates_balancer:
        public_rules = [build_ingress_rule(80, description="HTTP", CidrIp=ANY_ADDRESS)]
        if fleet.has_https:
            public_rules.append(build_ingress_rule(443, description="HTTPS", CidrIp=ANY_ADDRESS))
        resources["BalancerGroup"] = build_security_group(fleet, "balancer", public_rules)
    if fleet.creates_balancer and not fleet.own_stack:
        host_rules.append(
            build_ingress_rule(
                fleet.port,
                description="application",
                SourceSecurityGroupId=attribute("GroupId", "BalancerGroup"),
            )
        )
    if fleet.ssh:
        host_rules.append(build_ingress_rule(22, description="SSH", CidrIp=fleet.ssh))
    resources["HostGroup"] = build_security_group(fleet, "hosts", host_rules)
    # These rules are separate resources, because a security group cannot refer to itself.
    for protocol in ("tcp", "udp"):
        rule = build_ingress_rule(
            RING_PORT,
            description="ring",
            protocol=protocol,
            SourceSecurityGroupId=attribute("GroupId", "HostGroup"),
        )
        # Services reach each other on ports that the template does not know.
        if fleet.roles and not fleet.own_stack:
            rule |= {"Description": "ring and services", "FromPort": 0, "ToPort": 65535}
        resources[f"Ring{protocol.capitalize()}"] = resource(
            "EC2::SecurityGroupIngress", {"GroupId": attribute("GroupId", "HostGroup"), **rule}
        )
    if fleet.depot_image:
        resources["DepotGroup"] = _build_depot_security_group(fleet)
    return resources


def _build_depot_security_group(fleet: Fleet) -> Resource:
    ssh_rules = [build_ingress_rule(22, description="SSH", CidrIp=fleet.ssh)] if fleet.ssh else []
    # A depot with a database is behind a load balancer. Otherwise, hosts connect to it directly.
    clients = attribute("GroupId", "DepotBalancerGroup" if fleet.depot_database else "HostGroup")
    package_rule = build_ingress_rule(
        DEPOT_PORT, description="packages", SourceSecurityGroupId=clients
    )
    return build_security_group(fleet, "depot", [package_rule, *ssh_rules])
