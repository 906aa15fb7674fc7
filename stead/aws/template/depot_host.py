"""Define the optional depot host, which serves packages to the fleet.

With a bucket and a database, the host is stateless. An Auto Scaling group replaces it when it
fails, and a load balancer gives it a stable address. Otherwise, the depot is a single instance with
a private DNS name and a volume that outlives the instance.

The instance attaches the volume itself, because CloudFormation would create a new VolumeAttachment
while the old one is still in use, and would delete the attachment while the file system is mounted.

`fleet` has the template's options. Its `own_stack` is set if `stead apply` manages the stack, and
is None for `stead aws template`.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final

from depot.routes import DEFAULT_PORT as DEPOT_PORT
from stead.aws.template.archive_install import build_archive_statements
from stead.aws.template.depot_storage import (
    build_database,
    build_depot_bucket,
    choose_storage_scope,
)
from stead.aws.template.depot_user_data import STACK_ID, render_depot_user_data
from stead.aws.template.elements import (
    IamScope,
    Parameter,
    Resource,
    Statement,
    attribute,
    ref,
    resource,
)
from stead.aws.template.endpoints import build_s3_endpoint
from stead.aws.template.hosts import build_listener, build_metadata_options, build_root_disk
from stead.aws.template.iam_roles import (
    Permissions,
    build_attachment_scope,
    build_role,
    build_session_manager_statements,
    build_wheel_statements,
)
from stead.aws.template.network import (
    PUBLIC_SUBNETS,
    build_ingress_rule,
    build_security_group,
    get_vpc_id,
    list_subnet_ids,
)
from stead.aws.template.options import DEFAULT_INSTANCE_TYPES, Fleet, build_tags
from stead.aws.template.user_data import encode_user_data
from stead.aws.template.volumes import DEPOT_GIB, build_volume

INSTALL_TIMEOUT_S: Final = 900  # How long a new depot host may take to start responding.
DNS_TTL_S: Final = 10  # Hosts may use the address of a replaced instance for this long.
# The load balancer's idle timeout. The depot verifies an upload before it responds.
IDLE_TIMEOUT_S: Final = 300


def build_depot_resources(fleet: Fleet, permissions: Permissions) -> dict[str, Resource]:
    if not fleet.depot_image:
        return {}
    depot_role = build_role(
        "Depot",
        [
            *build_depot_statements(fleet, permissions),
            *build_wheel_statements(fleet),
            *build_archive_statements(fleet),
            *build_session_manager_statements(fleet),
        ],
    )
    # The logical IDs of the resources that must exist before the host starts.
    dependencies = [
        "DepotPolicy",
        *build_s3_endpoint(fleet),  # Creating this endpoint resets open connections to S3.
    ]
    if not fleet.vpc:
        first_subnet = next(iter(PUBLIC_SUBNETS))
        dependencies += ["DefaultRoute", f"{first_subnet}Routes"]
    host = (
        build_stateless_host(fleet, dependencies)
        if fleet.depot_database
        else build_host_with_volume(fleet, dependencies)
    )
    return {**build_depot_bucket(fleet), **build_database(fleet), **depot_role, **host}


def build_depot_parameters(fleet: Fleet) -> dict[str, Parameter]:
    parameters: dict[str, Parameter] = {}
    if fleet.depot_image and fleet.roles:  # Without roles, the depot shares the hosts' parameter.
        parameters["InstanceType"] = {
            "Type": "String",
            "Default": fleet.instance_type or DEFAULT_INSTANCE_TYPES[fleet.arch],
            "Description": "EC2 instance type of the depot",
        }
    if fleet.depot_image and not fleet.depot_database:
        description = "Increase this number to replace the depot's instance and keep its volume"
        parameters["DepotGeneration"] = {
            "Type": "Number",
            "Default": fleet.own_stack.generation if fleet.own_stack else 1,
            "MinValue": 1,
            "Description": description,
        }
    return parameters


def is_depot_action_needed(action: str, fleet: Fleet) -> bool:
    """Return whether the depot needs an IAM action with the fleet's storage options."""
    if action == "cloudformation:SignalResource":
        return True
    if action.startswith(("ec2:", "cloudformation:")):
        return not fleet.depot_database  # These actions find and attach the volume.
    if action.startswith("s3:"):
        return fleet.depot_bucket
    return fleet.depot_database  # The remaining actions access secrets of a stateless host.


def build_name_tag(fleet: Fleet) -> dict[str, str]:
    """Return the depot's Name tag, without the tag that marks a host as a cluster member."""
    name_tag, _ring_tag = build_tags(fleet, "depot")
    return name_tag


def choose_action_scope(action: str, fleet: Fleet) -> IamScope:
    """Return the IAM scope that limits an action to the depot's own resources."""
    if action.startswith("cloudformation:"):
        return {"Resource": {"Fn::Sub": STACK_ID}}
    if action.startswith("ec2:Describe"):
        return {"Resource": "*"}
    if action == "ec2:AttachVolume":
        return build_attachment_scope(build_name_tag(fleet)["Value"])
    return choose_storage_scope(action, fleet)


def build_depot_statements(fleet: Fleet, permissions: Permissions) -> list[Statement]:
    """Return the depot's IAM statements. Actions with the same scope share one statement."""
    statements = list[Statement]()
    for action in permissions["depot"]:
        if not is_depot_action_needed(action, fleet):
            continue
        scope = choose_action_scope(action, fleet)
        for statement in statements:
            has_same_scope = scope.items() <= statement.items()
            if has_same_scope:
                statement["Action"].append(action)
                break
        else:
            statements.append(
                {
                    "Sid": f"Depot{len(statements) + 1}",
                    "Effect": "Allow",
                    "Action": [action],
                    **scope,
                }
            )
    return statements


def build_host_with_volume(fleet: Fleet, dependencies: list[str]) -> dict[str, Resource]:
    user_data = render_depot_user_data(fleet) + "# Generation ${DepotGeneration}\n"
    # If the user data changes, CloudFormation only restarts the instance, and cloud-init does not
    # run the script again. The launch template's name therefore contains a hash of the user data.
    # A new name replaces the template, which in turn replaces the instance.
    digest = sha256(user_data.encode()).hexdigest()[:12]
    launch_template = {
        "LaunchTemplateName": {"Fn::Sub": "${AWS::StackName}-depot-${DepotGeneration}-" + digest},
        "LaunchTemplateData": {"MetadataOptions": build_metadata_options()},
    }
    return {
        "DepotTemplate": resource("EC2::LaunchTemplate", launch_template),
        "Depot": resource(
            "EC2::Instance",
            {
                "ImageId": fleet.depot_image,
                "InstanceType": ref("InstanceType"),
                "LaunchTemplate": {"LaunchTemplateId": ref("DepotTemplate"), "Version": "1"},
                "IamInstanceProfile": ref("DepotProfile"),
                "SubnetId": list_subnet_ids(fleet)[0],
                "SecurityGroupIds": [attribute("GroupId", "DepotGroup")],
                **build_root_disk(fleet),
                "UserData": encode_user_data(user_data),
                "Tags": [build_name_tag(fleet)],
            },
            DependsOn=dependencies,
            CreationPolicy=build_creation_policy(),
        ),
        **build_depot_volume(fleet),
        **build_private_dns(fleet),
    }


def build_depot_volume(fleet: Fleet) -> dict[str, Resource]:
    if fleet.own_stack:
        return {}  # The volume is in another stack.
    # The volume depends on the instance, because CloudFormation cannot look up the zone of an
    # existing subnet. A stack deletion therefore reaches the volume while it is still mounted, so
    # Retain is the only safe policy.
    zone = attribute("AvailabilityZone", "Depot")
    return {"DepotVolume": build_volume(zone, DEPOT_GIB, build_tags(fleet, "depot"))}


def build_creation_policy() -> dict[str, object]:
    return {"ResourceSignal": {"Count": 1, "Timeout": f"PT{INSTALL_TIMEOUT_S // 60}M"}}


def build_private_dns(fleet: Fleet) -> dict[str, Resource]:
    """Return a private DNS zone that covers only the depot's name, and its record."""
    name = f"depot.{fleet.ring.lower()}.stead.internal"
    zone = {"Name": name, "VPCs": [{"VPCId": get_vpc_id(fleet), "VPCRegion": ref("AWS::Region")}]}
    record = {
        "HostedZoneId": ref("DepotZone"),
        "Name": name,
        "Type": "A",
        "TTL": str(DNS_TTL_S),
        "ResourceRecords": [attribute("PrivateIp", "Depot")],
    }
    return {
        "DepotZone": resource("Route53::HostedZone", zone),
        "DepotRecord": resource("Route53::RecordSet", record),
    }


def build_stateless_host(fleet: Fleet, dependencies: list[str]) -> dict[str, Resource]:
    launch_template = {
        "ImageId": fleet.depot_image,
        "InstanceType": ref("InstanceType"),
        "IamInstanceProfile": {"Arn": attribute("Arn", "DepotProfile")},
        "SecurityGroupIds": [attribute("GroupId", "DepotGroup")],
        "MetadataOptions": build_metadata_options(),
        **build_root_disk(fleet),
        "UserData": encode_user_data(render_depot_user_data(fleet)),
    }
    scaling_group = {
        "MinSize": "1",
        "DesiredCapacity": "1",  # Without it, a rollback leaves the group at two instances.
        # During a stack update, the new instance responds before the old one is terminated.
        "MaxSize": "2",
        "VPCZoneIdentifier": list_subnet_ids(fleet),
        "LaunchTemplate": {
            "LaunchTemplateId": ref("DepotTemplate"),
            "Version": attribute("LatestVersionNumber", "DepotTemplate"),
        },
        "TargetGroupARNs": [ref("DepotTargets")],
        "HealthCheckType": "ELB",
        "HealthCheckGracePeriod": INSTALL_TIMEOUT_S,
        "Tags": [{**build_name_tag(fleet), "PropagateAtLaunch": True}],
    }
    rolling_update = {
        "MinInstancesInService": 1,
        "MaxBatchSize": 1,
        "WaitOnResourceSignals": True,
        "PauseTime": f"PT{INSTALL_TIMEOUT_S // 60}M",
        "SuspendProcesses": ["HealthCheck", "ReplaceUnhealthy", "AZRebalance"],
    }
    return {
        **build_depot_balancer(fleet),
        "DepotTemplate": resource("EC2::LaunchTemplate", {"LaunchTemplateData": launch_template}),
        "DepotScaling": resource(
            "AutoScaling::AutoScalingGroup",
            scaling_group,
            CreationPolicy=build_creation_policy(),
            UpdatePolicy={"AutoScalingRollingUpdate": rolling_update},
            DependsOn=[*dependencies, "DepotListener"],
        ),
    }


def build_depot_balancer(fleet: Fleet) -> dict[str, Resource]:
    """Return the internal load balancer that gives a depot without a volume its stable address."""
    balancer = {
        "Type": "application",
        "Scheme": "internal",
        "Subnets": list_subnet_ids(fleet),
        "SecurityGroups": [attribute("GroupId", "DepotBalancerGroup")],
        "LoadBalancerAttributes": [
            {"Key": "idle_timeout.timeout_seconds", "Value": str(IDLE_TIMEOUT_S)}
        ],
        "Tags": build_tags(fleet, "depot"),
    }
    targets = {
        "VpcId": get_vpc_id(fleet),
        "TargetType": "instance",
        "Protocol": "HTTP",
        "Port": DEPOT_PORT,
        # Do not use /ready, because replacing the host does not help if the database is
        # unreachable.
        "HealthCheckPath": "/v1/status",
        "HealthCheckIntervalSeconds": 10,
        "Tags": build_tags(fleet, "depot"),
    }
    forward = {"Type": "forward", "TargetGroupArn": ref("DepotTargets")}
    return {
        "DepotBalancerGroup": build_security_group(
            fleet,
            "depot balancer",
            [
                build_ingress_rule(
                    DEPOT_PORT,
                    description="packages",
                    SourceSecurityGroupId=attribute("GroupId", "HostGroup"),
                )
            ],
        ),
        "DepotBalancer": resource("ElasticLoadBalancingV2::LoadBalancer", balancer),
        "DepotTargets": resource("ElasticLoadBalancingV2::TargetGroup", targets),
        "DepotListener": build_listener(DEPOT_PORT, "HTTP", forward, balancer="DepotBalancer"),
    }
