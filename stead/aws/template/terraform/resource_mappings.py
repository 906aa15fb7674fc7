"""Map CloudFormation resource types, properties and attributes to their Terraform names.

A property name is converted to snake case unless `ARGUMENT_NAMES` or its `ResourceMapping`
overrides it. If a resource has a different structure in Terraform, its `ResourceMapping` has a
function that converts the properties to arguments.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec import Struct, field

from stead.aws.template.terraform.hcl import Block, Call, Expression

Properties = Mapping[str, Any]
ARGUMENT_NAMES: Final = {
    "AssumeRolePolicyDocument": "assume_role_policy",
    "AutoScalingGroupName": "autoscaling_group_name",
    "DBInstanceClass": "instance_class",
    "DBSubnetGroupDescription": "description",
    "GroupDescription": "description",
    "HostHeaderConfig": "host_header",
    "LaunchTemplateId": "id",
    "LifecycleHookName": "name",
    "LifecycleHookSpecificationList": "initial_lifecycle_hook",
    "LogGroupName": "name",
    "MasterUsername": "username",
    "PathPatternConfig": "path_pattern",
    "PolicyDocument": "policy",
    "RedirectConfig": "redirect",
    "RoleName": "name",
    "TargetGroupARNs": "target_group_arns",
    "VPCSecurityGroups": "vpc_security_group_ids",
}
JSON_PROPERTIES: Final = frozenset({"AssumeRolePolicyDocument", "PolicyDocument"})
# One word of a name: an acronym before a word (`VPC` in `VPCZone`), a capitalized word, or a final
# acronym.
CAMEL_CASE_WORD: Final = re.compile(r"[A-Z]+(?=[A-Z][a-z])|[A-Z][a-z0-9]*|[A-Z0-9]+")


def to_snake_case(name: str) -> str:
    """Convert a name such as `VPCZoneIdentifier` to `vpc_zone_identifier`."""
    return "_".join(CAMEL_CASE_WORD.findall(name)).lower()


def is_intrinsic_function(value: Any) -> bool:
    """Return whether the value is an intrinsic function, such as {"Ref": NAME}."""
    return (
        isinstance(value, dict)
        and len(value) == 1
        and next(iter(value)).startswith(("Ref", "Fn::"))
    )


def convert_properties(properties: Properties, **overrides: str) -> Block:
    """Convert properties to Terraform arguments, and nested properties to blocks.

    `overrides` maps property names to the argument names to use instead of the default ones.
    """
    arguments = Block()
    for key, value in properties.items():
        name = overrides.get(key) or ARGUMENT_NAMES.get(key) or to_snake_case(key)
        if key == "Tags":
            arguments[name] = convert_tags(value)
        elif key in JSON_PROPERTIES:
            arguments[name] = Call("jsonencode", value)
        elif isinstance(value, dict) and not is_intrinsic_function(value):
            arguments[name] = convert_properties(value, **overrides)
        elif (
            isinstance(value, list)
            and value
            and all(isinstance(item, dict) and not is_intrinsic_function(item) for item in value)
        ):
            arguments[name] = [convert_properties(item, **overrides) for item in value]
        else:
            arguments[name] = value
    return arguments


def convert_tags(tags: list[dict[str, str]]) -> dict[str, str]:
    return {tag["Key"]: tag["Value"] for tag in tags}


def omit_keys(properties: Properties, *names: str) -> dict[str, Any]:
    return {key: value for key, value in properties.items() if key not in names}


class ResourceMapping(Struct, frozen=True, kw_only=True):
    """The Terraform equivalent of a CloudFormation resource type.

    `ref_attribute` is the attribute that {"Ref": NAME} resolves to. `attributes` maps the
    Fn::GetAtt attributes that have a different name in Terraform.
    """

    type: str
    ref_attribute: str = "id"
    attributes: Mapping[str, str] = field(default_factory=dict)
    convert: Callable[[Properties], Block] = convert_properties


def convert_launch_template(properties: Properties) -> Block:
    return convert_properties(
        properties["LaunchTemplateData"], SecurityGroupIds="vpc_security_group_ids"
    )


def convert_instance(properties: Properties) -> Block:
    arguments = convert_properties(
        omit_keys(properties, "BlockDeviceMappings"),
        ImageId="ami",
        SecurityGroupIds="vpc_security_group_ids",
        UserData="user_data_base64",
    )
    arguments["user_data_replace_on_change"] = True  # cloud-init runs the script once per instance.
    disks = properties.get("BlockDeviceMappings")  # Without a mapping, the image defines the disk.
    if disks:
        arguments["root_block_device"] = convert_properties(disks[0]["Ebs"])
    return arguments


def convert_scaling_group(properties: Properties) -> Block:
    arguments = convert_properties(omit_keys(properties, "Tags", "UpdatePolicy"))
    arguments["tag"] = [convert_properties(tag) for tag in properties["Tags"]]
    # By default, do not wait for instances. module.py sets a timeout for the hosts' group.
    arguments.setdefault("wait_for_capacity_timeout", "0")
    arguments["timeouts"] = Block(delete="20m")  # Services have 15 minutes to stop.
    if "UpdatePolicy" in properties:  # The new host must respond before the old one is terminated.
        preferences = Block(min_healthy_percentage=100, max_healthy_percentage=200)
        arguments["instance_refresh"] = Block(strategy="Rolling", preferences=preferences)
    return arguments


def convert_balancer(properties: Properties) -> Block:
    arguments = convert_properties(
        omit_keys(properties, "Scheme", "LoadBalancerAttributes"), Type="load_balancer_type"
    )
    arguments["internal"] = properties["Scheme"] == "internal"
    argument_names = {"idle_timeout.timeout_seconds": "idle_timeout"}
    for attribute in properties.get("LoadBalancerAttributes", ()):
        arguments[argument_names[attribute["Key"]]] = int(attribute["Value"])
    return arguments


def convert_target_group(properties: Properties) -> Block:
    checks = {
        "HealthCheckPath": "path",
        "HealthCheckIntervalSeconds": "interval",
        "HealthyThresholdCount": "healthy_threshold",
        "UnhealthyThresholdCount": "unhealthy_threshold",
    }
    arguments = convert_properties(
        omit_keys(properties, "TargetGroupAttributes", "Matcher", *checks)
    )
    argument_names = {"deregistration_delay.timeout_seconds": "deregistration_delay"}
    for attribute in properties.get("TargetGroupAttributes", ()):
        arguments[argument_names[attribute["Key"]]] = int(attribute["Value"])
    check = Block({name: properties[key] for key, name in checks.items() if key in properties})
    if "Matcher" in properties:
        check["matcher"] = properties["Matcher"]["HttpCode"]
    arguments["health_check"] = check
    # Changing the port creates a group with a new name. The listeners switch to it before the old
    # group is destroyed.
    if "Name" in properties:
        arguments["lifecycle"] = Block(create_before_destroy=True)
    return arguments


def convert_listener(properties: Properties) -> Block:
    arguments = convert_properties(
        omit_keys(properties, "Certificates"), DefaultActions="default_action"
    )
    for certificate in properties.get("Certificates", ()):
        arguments["certificate_arn"] = certificate["CertificateArn"]
    return arguments


def convert_listener_rule(properties: Properties) -> Block:
    conditions = [omit_keys(condition, "Field") for condition in properties["Conditions"]]
    return convert_properties(
        {**properties, "Conditions": conditions}, Conditions="condition", Actions="action"
    )


def convert_ingress(properties: Properties) -> Block:
    return convert_properties(
        properties,
        GroupId="security_group_id",
        CidrIp="cidr_ipv4",
        SourceSecurityGroupId="referenced_security_group_id",
    )


def convert_role_attachment(properties: Properties) -> Block:
    (role,) = properties["Roles"]
    return convert_properties({**omit_keys(properties, "Roles"), "Role": role}, PolicyName="name")


def convert_scaling_policy(properties: Properties) -> Block:
    return Block(name="load", **convert_properties(properties))


def convert_volume(properties: Properties) -> Block:
    # If the zone changed or were unknown during planning, Terraform would replace the volume with
    # an empty one.
    lifecycle = Block(ignore_changes=[Expression("availability_zone")])
    return Block(
        convert_properties(properties, VolumeType="type"), final_snapshot=True, lifecycle=lifecycle
    )


def convert_dns_zone(properties: Properties) -> Block:
    return convert_properties(properties, VPCs="vpc", VPCId="vpc_id", VPCRegion="vpc_region")


def convert_dns_record(properties: Properties) -> Block:
    return convert_properties(
        properties, HostedZoneId="zone_id", ResourceRecords="records", TTL="ttl"
    )


def convert_database(properties: Properties) -> Block:
    # Reuse the subnet group's name, because it is unique.
    subnet_group = properties["DBSubnetGroupName"]["Ref"]
    snapshot_name = {"Fn::Sub": "stead-${" + subnet_group + "}"}
    arguments = convert_properties(
        properties, DBName="db_name", MultiAZ="multi_az", DBSubnetGroupName="db_subnet_group_name"
    )
    return Block(
        arguments,
        allocated_storage=int(properties["AllocatedStorage"]),
        final_snapshot_identifier=snapshot_name,
    )


RESOURCE_MAPPINGS: Final = {
    "AutoScaling::AutoScalingGroup": ResourceMapping(
        type="aws_autoscaling_group", ref_attribute="name", convert=convert_scaling_group
    ),
    "AutoScaling::LifecycleHook": ResourceMapping(type="aws_autoscaling_lifecycle_hook"),
    "AutoScaling::ScalingPolicy": ResourceMapping(
        type="aws_autoscaling_policy", convert=convert_scaling_policy
    ),
    "EC2::EIP": ResourceMapping(type="aws_eip"),
    "EC2::Instance": ResourceMapping(type="aws_instance", convert=convert_instance),
    "EC2::InternetGateway": ResourceMapping(type="aws_internet_gateway"),
    "EC2::LaunchTemplate": ResourceMapping(
        type="aws_launch_template",
        attributes={"LatestVersionNumber": "latest_version"},
        convert=convert_launch_template,
    ),
    "EC2::NatGateway": ResourceMapping(type="aws_nat_gateway"),
    "EC2::Route": ResourceMapping(type="aws_route"),
    "EC2::RouteTable": ResourceMapping(type="aws_route_table"),
    "EC2::SecurityGroup": ResourceMapping(type="aws_security_group", attributes={"GroupId": "id"}),
    "EC2::SecurityGroupIngress": ResourceMapping(
        type="aws_vpc_security_group_ingress_rule", convert=convert_ingress
    ),
    "EC2::Subnet": ResourceMapping(type="aws_subnet"),
    "EC2::SubnetRouteTableAssociation": ResourceMapping(type="aws_route_table_association"),
    "EC2::VPC": ResourceMapping(type="aws_vpc"),
    "EC2::VPCEndpoint": ResourceMapping(type="aws_vpc_endpoint"),
    "EC2::VPCGatewayAttachment": ResourceMapping(type="aws_internet_gateway_attachment"),
    "EC2::Volume": ResourceMapping(type="aws_ebs_volume", convert=convert_volume),
    "ElasticLoadBalancingV2::Listener": ResourceMapping(
        type="aws_lb_listener", ref_attribute="arn", convert=convert_listener
    ),
    "ElasticLoadBalancingV2::ListenerRule": ResourceMapping(
        type="aws_lb_listener_rule", ref_attribute="arn", convert=convert_listener_rule
    ),
    "ElasticLoadBalancingV2::LoadBalancer": ResourceMapping(
        type="aws_lb",
        ref_attribute="arn",
        attributes={"DNSName": "dns_name"},
        convert=convert_balancer,
    ),
    "ElasticLoadBalancingV2::TargetGroup": ResourceMapping(
        type="aws_lb_target_group", ref_attribute="arn", convert=convert_target_group
    ),
    "IAM::InstanceProfile": ResourceMapping(
        type="aws_iam_instance_profile", ref_attribute="name", convert=convert_role_attachment
    ),
    "IAM::Policy": ResourceMapping(type="aws_iam_role_policy", convert=convert_role_attachment),
    "IAM::Role": ResourceMapping(type="aws_iam_role", ref_attribute="name"),
    "Logs::LogGroup": ResourceMapping(type="aws_cloudwatch_log_group", ref_attribute="name"),
    "RDS::DBInstance": ResourceMapping(
        type="aws_db_instance",
        attributes={
            "MasterUserSecret.SecretArn": "master_user_secret[0].secret_arn",
            "Endpoint.Address": "address",
        },
        convert=convert_database,
    ),
    "RDS::DBSubnetGroup": ResourceMapping(type="aws_db_subnet_group", ref_attribute="name"),
    "Route53::HostedZone": ResourceMapping(
        type="aws_route53_zone", ref_attribute="zone_id", convert=convert_dns_zone
    ),
    "Route53::RecordSet": ResourceMapping(
        type="aws_route53_record", ref_attribute="name", convert=convert_dns_record
    ),
    "S3::Bucket": ResourceMapping(type="aws_s3_bucket"),
    "S3::BucketPolicy": ResourceMapping(type="aws_s3_bucket_policy"),
}
