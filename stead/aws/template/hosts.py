"""Define the launch template and the Auto Scaling group of the hosts.

The hosts form a ring. Each host runs a supervisor, the Stead process that manages its services and
completes its Auto Scaling lifecycle hooks.

`fleet` has the template's options. Its `own_stack` is set if `stead apply` manages the stack, and
is None for `stead aws template`. Each role of a fleet file has its own Auto Scaling group, and
`fleet.qualify` puts the role's name before a logical ID.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from stead.aws.template.elements import Parameter, Resource, Value, attribute, ref, resource
from stead.aws.template.endpoints import build_interface_endpoints, build_s3_endpoint
from stead.aws.template.network import list_egress_resources, list_host_subnet_ids
from stead.aws.template.options import (
    DEFAULT_INSTANCE_TYPES,
    LAUNCH_HOOK,
    TERMINATE_HOOK,
    Fleet,
    build_tags,
)
from stead.aws.template.role_security_groups import ROLE_GROUP
from stead.aws.template.stack_record import SETTINGS_TAG, USER_TAG
from stead.aws.template.user_data import encode_user_data, render_host_user_data
from stead.aws.template.volumes import build_role_volumes
from stead.files.aws_roles import DEFAULT_HOSTS

# The time a new host has to start its supervisor, which then sends heartbeats.
LAUNCH_HOOK_TIMEOUT_S: Final = 900
# The time its services have to become healthy before the launch is reported as failed.
HEALTHY_TIMEOUT_S: Final = 600
# The timeout for all hosts of a new stack. A failing host reports its failure sooner.
CREATION_MINUTES: Final = 60
# The time a host has to shut down. The supervisor extends it while services are stopping.
TERMINATE_HOOK_TIMEOUT_S: Final = 300
DAY_S: Final = 86_400
LOG_RETENTION_DAYS: Final = 30


def build_metadata_options() -> dict[str, str | int]:
    """Return options that require IMDSv2 and block containers, which are one hop away."""
    return {"HttpEndpoint": "enabled", "HttpTokens": "required", "HttpPutResponseHopLimit": 1}


def build_root_disk(fleet: Fleet) -> dict[str, object]:
    """Return the root volume settings, or {} for a custom image, which defines its own."""
    if fleet.custom_image:
        return {}
    disk = {
        "Encrypted": True,
        "VolumeType": "gp3",
        "VolumeSize": fleet.disk_gib,
        "DeleteOnTermination": True,
    }
    return {"BlockDeviceMappings": [{"DeviceName": fleet.os_image.root_device, "Ebs": disk}]}


def build_image_reference(fleet: Fleet) -> Value:
    """Return the launch template's image.

    Unless the user gave an AMI ID, an SSM parameter holds the ID. EC2 reads the parameter at each
    launch, so new hosts have the latest security updates. Warm pools do not support that, so for a
    group with a warm pool, CloudFormation reads the parameter when it deploys the stack.
    """
    if fleet.custom_image.startswith("ami-"):
        return fleet.custom_image
    reference = "resolve:ssm:" + (fleet.custom_image or "${Image}")
    if fleet.warm_pool:
        reference = "{{" + reference + "}}"
    return reference if fleet.custom_image else {"Fn::Sub": reference}


def build_host_resources(fleet: Fleet) -> dict[str, Resource]:
    """Return the launch template, the Auto Scaling group and related resources.

    The group is not attached to the load balancer, because Stead registers each service once it is
    ready.
    """
    template: dict[str, Any] = {
        "ImageId": build_image_reference(fleet),
        "InstanceType": ref(fleet.qualify("InstanceType")),
        "IamInstanceProfile": {"Arn": attribute("Arn", fleet.qualify("HostProfile"))},
        "SecurityGroupIds": [attribute("GroupId", "HostGroup")],
        "MetadataOptions": build_metadata_options(),
        **build_root_disk(fleet),
        "TagSpecifications": [
            {"ResourceType": "volume", "Tags": build_tags(fleet, fleet.host_label)}
        ],
        "UserData": encode_user_data(render_host_user_data(fleet)),
    }
    if fleet.own_stack and fleet.role:
        template["SecurityGroupIds"].append(attribute("GroupId", fleet.qualify(ROLE_GROUP)))
        tags = {
            SETTINGS_TAG: fleet.own_stack.digest_instances(fleet.role),
            USER_TAG: fleet.os_image.user,
        }
        template["TagSpecifications"].append(
            {
                "ResourceType": "instance",
                "Tags": [{"Key": key, "Value": value} for key, value in tags.items()],
            }
        )
    signals = {
        "ResourceSignal": {
            "Count": ref(fleet.qualify("Hosts")),
            "Timeout": f"PT{CREATION_MINUTES}M",
        }
    }
    return {
        fleet.qualify("HostTemplate"): resource(
            "EC2::LaunchTemplate", {"LaunchTemplateData": template}
        ),
        fleet.qualify("HostScaling"): resource(
            "AutoScaling::AutoScalingGroup",
            _build_group_properties(fleet),
            CreationPolicy=signals,
            DependsOn=[fleet.qualify("HostPolicy"), *_list_group_dependencies(fleet)],
        ),
        **build_scaling_resources(fleet),
        **build_log_group(fleet),
    }


def _build_group_properties(fleet: Fleet) -> dict[str, object]:
    """Return the properties of the Auto Scaling group."""
    group: dict[str, object] = {
        "MinSize": ref(fleet.qualify("Hosts")),
        "MaxSize": {
            "Fn::If": [
                fleet.qualify("FixedNumber"),
                ref(fleet.qualify("Hosts")),
                ref(fleet.qualify("MaxHosts")),
            ]
        },
        "VPCZoneIdentifier": list_host_subnet_ids(fleet),
        "LaunchTemplate": {
            "LaunchTemplateId": ref(fleet.qualify("HostTemplate")),
            "Version": attribute("LatestVersionNumber", fleet.qualify("HostTemplate")),
        },
        # With the load balancer's health check, a bad release would cause all hosts to be replaced
        # repeatedly.
        "HealthCheckType": "EC2",
        "InstanceMaintenancePolicy": _choose_maintenance_policy(fleet),
        "LifecycleHookSpecificationList": [
            {
                "LifecycleHookName": LAUNCH_HOOK,
                "LifecycleTransition": "autoscaling:EC2_INSTANCE_LAUNCHING",
                "HeartbeatTimeout": LAUNCH_HOOK_TIMEOUT_S,
                # A host counts as capacity only after its supervisor reports healthy services.
                "DefaultResult": "ABANDON",
            },
            {
                "LifecycleHookName": TERMINATE_HOOK,
                "LifecycleTransition": "autoscaling:EC2_INSTANCE_TERMINATING",
                "HeartbeatTimeout": TERMINATE_HOOK_TIMEOUT_S,
                "DefaultResult": "CONTINUE",
            },
        ],
        "Tags": [{**tag, "PropagateAtLaunch": True} for tag in build_tags(fleet, fleet.host_label)],
    }
    if fleet.own_stack and fleet.volume_gib:  # A second instance in a zone would have no volume.
        group["AvailabilityZoneDistribution"] = {"CapacityDistributionStrategy": "balanced-only"}
    if fleet.max_age_days:
        group["MaxInstanceLifetime"] = fleet.max_age_days * DAY_S
    return group


def _choose_maintenance_policy(fleet: Fleet) -> dict[str, int]:
    """Return the order of a replacement, for instance refreshes and the maximum age."""
    if not fleet.volume_gib:
        return {"MinHealthyPercentage": 100, "MaxHealthyPercentage": 110}
    # The new instance needs the volume of the old one, so one instance at a time goes first.
    count = fleet.host_zones
    return {"MinHealthyPercentage": 100 * (count - 1) // count, "MaxHealthyPercentage": 100}


def _list_group_dependencies(fleet: Fleet) -> list[str]:
    """Return the logical IDs of the resources that must exist for as long as any host does."""
    # Hosts need the network to install packages on first boot, and to notify their peers and AWS
    # when they terminate.
    dependencies = [
        "RingTcp",
        "RingUdp",
        *build_log_group(fleet),
        *list_egress_resources(fleet),
        *build_interface_endpoints(fleet),
        *build_s3_endpoint(fleet),
    ]
    if not fleet.own_stack:  # Otherwise, the volumes are in another stack.
        dependencies += build_role_volumes(fleet)
    # A target group checks health only once a listener uses it.
    if fleet.creates_balancer or fleet.listener:
        dependencies.append("ListenerRule" if fleet.listener else "Listener")
    return dependencies


def build_scaling_resources(fleet: Fleet) -> dict[str, Resource]:
    """Return the scaling policy and the warm pool, if the fleet uses them."""
    resources: dict[str, Resource] = {}
    group_reference = {"AutoScalingGroupName": ref(fleet.qualify("HostScaling"))}
    if fleet.scale_cpu:
        metric = {
            "PredefinedMetricSpecification": {"PredefinedMetricType": "ASGAverageCPUUtilization"},
            "TargetValue": fleet.scale_cpu,
        }
        target = {"PolicyType": "TargetTrackingScaling", "TargetTrackingConfiguration": metric}
        resources[fleet.qualify("HostLoad")] = resource(
            "AutoScaling::ScalingPolicy", {**group_reference, **target}
        )
    if fleet.warm_pool:
        # Without a maximum, the pool fills up to the group's MaxSize.
        size = {"MinSize": fleet.warm_pool, "MaxGroupPreparedCapacity": fleet.warm_pool}
        resources[fleet.qualify("HostPool")] = resource(
            "AutoScaling::WarmPool", {**group_reference, **size, "PoolState": "Stopped"}
        )
    return resources


def build_log_group(fleet: Fleet) -> dict[str, Resource]:
    if not fleet.cloudwatch or fleet.existing_log_group:
        return {}
    properties = {
        "LogGroupName": fleet.log_group,
        "RetentionInDays": LOG_RETENTION_DAYS,
        "Tags": build_tags(fleet, "logs"),
    }
    return {"Logs": resource("Logs::LogGroup", properties)}


def build_listener(
    port: int,
    protocol: str,
    action: Mapping[str, object],
    *,
    balancer: str = "Balancer",
    **extra_properties: object,
) -> Resource:
    properties = {
        "LoadBalancerArn": ref(balancer),
        "Port": port,
        "Protocol": protocol,
        **extra_properties,
        "DefaultActions": [action],
    }
    return resource("ElasticLoadBalancingV2::Listener", properties)


def build_conditions(fleet: Fleet) -> dict[str, dict[str, list[object]]]:
    """Return the condition that fixes the number of hosts if MaxHosts is 0.

    CloudFormation decides this at deployment, because an existing stack keeps its own value of
    MaxHosts even if the template has a new default. A stack that has scaled up must keep its hosts.
    """
    return {fleet.qualify("FixedNumber"): {"Fn::Equals": [ref(fleet.qualify("MaxHosts")), 0]}}


def build_host_parameters(fleet: Fleet) -> dict[str, Parameter]:
    """Return the settings for `aws cloudformation deploy --parameter-overrides`."""
    count = fleet.hosts + fleet.leaving_hosts
    default_max_hosts = count if fleet.leaving_hosts else 0
    if fleet.scale_cpu:
        default_max_hosts = 2 * (count if fleet.own_stack else count or DEFAULT_HOSTS)
    max_hosts: Parameter = {
        "Type": "Number",
        "Default": default_max_hosts,
        "MinValue": 0,
        "Description": (
            f"Maximum number of hosts in ring {fleet.ring} for Auto Scaling, or 0 for a fixed "
            "number"
        ),
    }
    image_parameters: dict[str, Parameter] = {}
    if not fleet.custom_image:
        image_parameters["Image"] = {
            "Type": "String",
            "Default": fleet.image_parameter,
            "AllowedPattern": "/.+",
            "Description": "SSM parameter that holds the AMI ID for new hosts",
        }
    return {
        **image_parameters,
        fleet.qualify("InstanceType"): {
            "Type": "String",
            "Default": fleet.instance_type or DEFAULT_INSTANCE_TYPES[fleet.arch],
            "Description": "EC2 instance type of the hosts",
        },
        fleet.qualify("Hosts"): {
            "Type": "Number",
            "Default": fleet.hosts,
            "MinValue": 0,
            "Description": "Number of hosts",
        },
        fleet.qualify("MaxHosts"): max_hosts,
        "LaunchTimeout": {
            "Type": "Number",
            "Default": HEALTHY_TIMEOUT_S,
            "MinValue": 1,
            "Description": "Seconds to wait for the services of a new host to become healthy",
        },
    }
