"""Assemble the CloudFormation template for the hosts of one ring.

The same options always produce the same template.

`fleet` has the template's options. Its `own_stack` is set if `stead apply` manages the stack, and
is None for `stead aws template`. Each role of a fleet file has its own Auto Scaling group, and
`fleet.qualify` puts the role's name before a logical ID. In a stack of `stead apply`, the bucket
and the volumes are in a second stack.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from stead.aws.template import depot_storage
from stead.aws.template.archive_install import build_archive_statements
from stead.aws.template.balancer import build_balancer_resources
from stead.aws.template.bucket import build_retained_bucket
from stead.aws.template.depot_host import build_depot_parameters, build_depot_resources
from stead.aws.template.domains import build_domain_resources
from stead.aws.template.elements import Output, Resource, Template, ref
from stead.aws.template.endpoints import build_interface_endpoints, build_s3_endpoint
from stead.aws.template.hosts import build_conditions, build_host_parameters, build_host_resources
from stead.aws.template.iam_roles import (
    Permissions,
    build_host_statements,
    build_role,
    build_session_manager_statements,
    build_wheel_statements,
)
from stead.aws.template.network import build_network_resources, build_security_groups
from stead.aws.template.options import Fleet
from stead.aws.template.plan_login import build_login_document
from stead.aws.template.role_security_groups import build_role_network
from stead.aws.template.service_roles import build_service_role_outputs, build_service_roles
from stead.aws.template.volumes import build_role_volumes


def build_fleet_template(fleet: Fleet, permissions: Permissions) -> Template:
    return {
        "AWSTemplateFormatVersion": "2010-09-09",
        "Description": f"Hosts of the ring {fleet.ring}, made by stead aws template",
        "Parameters": {
            **merge_groups(fleet, build_host_parameters),
            **build_depot_parameters(fleet),
            **depot_storage.build_database_parameters(fleet),
        },
        "Conditions": merge_groups(fleet, build_conditions),
        "Resources": {
            **build_network_resources(fleet),
            **build_security_groups(fleet),
            **merge_groups(fleet, build_role_network),
            **merge_groups(fleet, lambda group: build_host_role(group, permissions)),
            **build_service_roles(fleet),
            **build_depot_resources(fleet, permissions),
            **build_interface_endpoints(fleet),
            **build_s3_endpoint(fleet),
            **build_balancer_resources(fleet),
            **build_domain_resources(fleet),
            **build_login_document(fleet),
            **({} if fleet.own_stack else build_storage(fleet)),
            **merge_groups(fleet, build_host_resources),
        },
        "Outputs": build_outputs(fleet) | build_service_role_outputs(fleet),
    }


def merge_groups[T](fleet: Fleet, build: Callable[[Fleet], Mapping[str, T]]) -> dict[str, T]:
    """Return the elements of all Auto Scaling groups. Shared ones have the same name in each."""
    return {name: value for group in fleet.list_groups() for name, value in build(group).items()}


def build_host_role(fleet: Fleet, permissions: Permissions) -> dict[str, Resource]:
    statements = [
        *build_host_statements(permissions, fleet),
        *build_wheel_statements(fleet),
        *build_archive_statements(fleet),
        *build_session_manager_statements(fleet),
    ]
    resources = build_role(fleet.qualify("Host"), statements)
    if fleet.role:  # The reader rules of `stead apply` match exactly this name.
        resources[fleet.qualify("HostRole")]["Properties"]["RoleName"] = fleet.role.iam_role
    return resources


def build_storage(fleet: Fleet) -> dict[str, Resource]:
    """Return the roles' volumes, and the bucket in which the hosts save the ring's state."""
    bucket = build_retained_bucket(fleet, "RingBucket", "snapshots") if fleet.snapshot_url else {}
    return bucket | merge_groups(fleet, build_role_volumes)


def build_outputs(fleet: Fleet) -> dict[str, Output]:
    result: dict[str, Output] = {
        group.qualify("Group"): {
            "Description": "Auto Scaling group of the hosts",
            "Value": ref(group.qualify("HostScaling")),
        }
        for group in fleet.list_groups()
    }
    if fleet.snapshot_url:
        result["RingSnapshot"] = {
            "Description": "Snapshot of the ring's state",
            "Value": {"Fn::Sub": fleet.snapshot_url},
        }
    if fleet.port:
        if fleet.creates_balancer:
            scheme = "https" if fleet.has_https else "http"
            result["Address"] = {
                "Description": "URL of the application",
                "Value": {"Fn::Sub": f"{scheme}://${{Balancer.DNSName}}"},
            }
        result["LoadBalancer"] = {
            "Description": "Value to pass to stead svc load --load-balancer",
            "Value": fleet.load_balancer,
        }
    if fleet.depot_image:
        if fleet.depot_database:
            result["Depot"] = {
                "Description": "Auto Scaling group of the depot's host",
                "Value": ref("DepotScaling"),
            }
        else:
            result["Depot"] = {"Description": "EC2 instance of the depot", "Value": ref("Depot")}
        if not fleet.depot_database and not fleet.own_stack:
            result["DepotVolume"] = {
                "Description": "EBS volume with the depot's data",
                "Value": ref("DepotVolume"),
            }
        result["DepotAddress"] = {
            "Description": "Value of STEAD_DEPOT_URL inside the VPC",
            "Value": {"Fn::Sub": fleet.depot_address},
        }
    return result
