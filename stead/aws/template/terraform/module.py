"""Assemble a Terraform module from a CloudFormation template.

The result contains requirements, variables, resources and outputs.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from copy import deepcopy
from typing import Final

from stead.aws.template.depot_user_data import STACK_ID
from stead.aws.template.elements import Parameter, Resource, Template, attribute, ref, resource
from stead.aws.template.hosts import CREATION_MINUTES
from stead.aws.template.options import LAUNCH_HOOK
from stead.aws.template.terraform.hcl import Block, Expression, render_block
from stead.aws.template.terraform.references import References
from stead.aws.template.terraform.resource_mappings import (
    RESOURCE_MAPPINGS,
    Properties,
    convert_ingress,
    convert_properties,
    omit_keys,
    to_snake_case,
)

# This version is required for instance_maintenance_policy.
PROVIDER: Final = {"source": "hashicorp/aws", "version": "~> 5.26"}
DATA_SOURCES: Final = {  # Data sources, which are declared only if an expression refers to them.
    "aws_availability_zones": Block(
        state="available", filter=Block(name="opt-in-status", values=["opt-in-not-required"])
    ),
    "aws_caller_identity": Block(),
    "aws_partition": Block(),
    "aws_region": Block(),
}
# The local names of data sources. The default is "current".
DATA_SOURCE_NAMES: Final = {"aws_availability_zones": "available"}
WARM_POOL: Final = "AWS::AutoScaling::WarmPool"
INSTANCE_LAUNCHING_TYPES: Final = frozenset({"aws_autoscaling_group", "aws_instance"})
# The type, name and arguments of each Terraform resource.
TerraformResources = list[tuple[str, str, Block]]
ANY_ADDRESS: Final = "0.0.0.0/0"
EGRESS_RULE_TYPE: Final = "aws_vpc_security_group_egress_rule"
# A CloudFormation dynamic reference, such as `{{resolve:ssm:/stead/prod/image}}`.
DYNAMIC_REFERENCE: Final = re.compile(r"\{\{resolve:ssm:(?P<parameter>.+)\}\}")


def render_module(template: Template, ring: str) -> str:
    """Return the source code of the Terraform module."""
    references = References(template)
    blocks = [
        render_block(f'variable "{to_snake_case(name)}"', convert_parameter(name, parameter))
        for name, parameter in template["Parameters"].items()
    ]
    blocks += [
        render_block(f'resource "{resource_type}" "{name}"', body)
        for resource_type, name, body in convert_resources(template, ring)
    ]
    blocks += [
        render_block(
            f'output "{to_snake_case(name)}"', references.resolve(convert_properties(output))
        )
        for name, output in template["Outputs"].items()
    ]
    sources = [
        *declare_data_sources(blocks),
        *render_depot_data_sources(template),
        *declare_image_source(template),
    ]
    return "\n".join([f"# {template['Description']}\n" + render_requirements(), *sources, *blocks])


def convert_resources(template: Template, ring: str) -> Iterator[tuple[str, str, Block]]:
    """Yield the type, name and arguments of each Terraform resource."""
    adapted = merge_warm_pools(adapt_depot(adapt_launches(template)))
    references = References(template)
    # One CloudFormation resource can become several Terraform resources.
    converted = {name: convert_resource(name, resource, ring) for name, resource in adapted.items()}
    egress_rules = [
        f"{kind}.{name}"
        for group in converted.values()
        for kind, name, _ in group
        if kind == EGRESS_RULE_TYPE
    ]
    for logical_id, blocks in converted.items():
        depends_on = adapted[logical_id].get("DependsOn", [])
        if isinstance(depends_on, str):
            depends_on = [depends_on]
        declared_dependencies = [
            f"{kind}.{name}" for dependency in depends_on for kind, name, _ in converted[dependency]
        ]
        for resource_type, name, arguments in blocks:
            dependencies = list(declared_dependencies)
            if resource_type in INSTANCE_LAUNCHING_TYPES:
                # Hosts need outbound access from their first boot until they terminate.
                dependencies += egress_rules
            body = Block(references.resolve(arguments))
            if dependencies:
                body["depends_on"] = [Expression(dependency) for dependency in dependencies]
            yield resource_type, name, body


def merge_warm_pools(resources: Mapping[str, Resource]) -> dict[str, Resource]:
    """Merge each warm pool into its Auto Scaling group, as Terraform requires."""
    merged = {name: entry for name, entry in resources.items() if entry["Type"] != WARM_POOL}
    for definition in resources.values():
        if definition["Type"] == WARM_POOL:
            group = definition["Properties"]["AutoScalingGroupName"]["Ref"]
            pool = {"WarmPool": omit_keys(definition["Properties"], "AutoScalingGroupName")}
            merged[group] = {**merged[group], "Properties": {**merged[group]["Properties"], **pool}}
    return merged


def convert_resource(name: str, resource: Resource, ring: str) -> TerraformResources:
    properties: Properties = resource["Properties"]
    cloudformation_type = resource["Type"].removeprefix("AWS::")
    if cloudformation_type in MULTI_RESOURCE_CONVERTERS:
        return MULTI_RESOURCE_CONVERTERS[cloudformation_type](name, properties)
    if "UpdatePolicy" in resource:  # A converter sees only the properties, so pass it as one.
        properties = {**properties, "UpdatePolicy": resource["UpdatePolicy"]}
    arguments = RESOURCE_MAPPINGS[cloudformation_type].convert(properties)
    if cloudformation_type == "IAM::Role" and "RoleName" not in properties:
        # Use a fixed prefix such as `prod-host-`, because the rules that admit hosts to the ring
        # and to the depot match role names with a trailing wildcard.
        purpose = to_snake_case(name).partition("_")[0]
        arguments = Block(name_prefix=f"{ring}-{purpose}-", **arguments)
    return [(RESOURCE_MAPPINGS[cloudformation_type].type, to_snake_case(name), arguments)]


def render_requirements() -> str:
    return render_block(
        "terraform", {"required_version": ">= 1.3", "required_providers": Block(aws=PROVIDER)}
    )


def declare_data_sources(blocks: list[str]) -> Iterator[str]:
    for source_type, body in DATA_SOURCES.items():
        if any(f"data.{source_type}." in source for source in blocks):
            local_name = DATA_SOURCE_NAMES.get(source_type, "current")
            yield render_block(f'data "{source_type}" "{local_name}"', body)


def convert_parameter(name: str, parameter: Parameter) -> Block:
    value = parameter["Default"]
    reference = f"var.{to_snake_case(name)}"
    variable_type = "number" if parameter["Type"] == "Number" else "string"
    if parameter.get("AllowedValues") == ["false", "true"]:
        variable_type = "bool"
        value = value == "true"
    arguments = Block(
        description=parameter["Description"], type=Expression(variable_type), default=value
    )
    if "MinValue" in parameter:
        arguments["validation"] = Block(
            condition=Expression(f"{reference} >= {parameter['MinValue']}"),
            error_message=f"The value must be at least {parameter['MinValue']}.",
        )
    if "AllowedPattern" in parameter:
        pattern = f"^{parameter['AllowedPattern']}$"
        arguments["validation"] = Block(
            condition=Expression(f'can(regex("{pattern}", {reference}))'),
            error_message=f"The value must match {pattern}.",
        )
    return arguments


# Terraform splits security groups and buckets into several resources each.


def convert_security_group(name: str, properties: Properties) -> TerraformResources:
    """Convert a security group to a Terraform group and separate rule resources.

    Terraform allows no outbound traffic without an explicit rule, and inline rules cannot be
    combined with separate ones.
    """
    group = {"GroupId": {"Fn::GetAtt": [name, "GroupId"]}}
    rules = [
        (
            "aws_vpc_security_group_ingress_rule",
            f"{to_snake_case(name)}_{rule['Description'].lower()}",
            convert_ingress({**group, **rule}),
        )
        for rule in properties.get("SecurityGroupIngress", ())
    ]
    # An egress rule has the same arguments as an ingress rule. Protocol "-1" means all protocols.
    egress = convert_ingress(
        {**group, "Description": "all", "IpProtocol": "-1", "CidrIp": ANY_ADDRESS}
    )
    return [
        (
            "aws_security_group",
            to_snake_case(name),
            convert_properties(omit_keys(properties, "SecurityGroupIngress")),
        ),
        *rules,
        (EGRESS_RULE_TYPE, f"{to_snake_case(name)}_out", egress),
    ]


def convert_bucket(name: str, properties: Properties) -> TerraformResources:
    bucket_reference: dict[str, object] = {"bucket": {"Ref": name}}
    (encryption,) = properties["BucketEncryption"]["ServerSideEncryptionConfiguration"]
    settings = {
        "server_side_encryption_configuration": Block(
            rule=convert_properties(
                encryption,
                ServerSideEncryptionByDefault="apply_server_side_encryption_by_default",
                SSEAlgorithm="sse_algorithm",
            )
        ),
        "public_access_block": convert_properties(properties["PublicAccessBlockConfiguration"]),
        "ownership_controls": convert_properties(properties["OwnershipControls"], Rules="rule"),
        "versioning": Block(
            versioning_configuration=convert_properties(properties["VersioningConfiguration"])
        ),
        "lifecycle_configuration": Block(
            rule=[
                convert_lifecycle_rule(rule)
                for rule in properties["LifecycleConfiguration"]["Rules"]
            ]
        ),
    }
    parts = [
        (f"aws_s3_bucket_{setting}", to_snake_case(name), Block(bucket_reference, **arguments))
        for setting, arguments in settings.items()
    ]
    return [
        ("aws_s3_bucket", to_snake_case(name), convert_properties({"Tags": properties["Tags"]})),
        *parts,
    ]


def convert_lifecycle_rule(properties: Properties) -> Block:
    arguments = convert_properties(omit_keys(properties, "ExpiredObjectDeleteMarker"))
    arguments["filter"] = Block()
    if "ExpiredObjectDeleteMarker" in properties:
        arguments["expiration"] = convert_properties(
            {"ExpiredObjectDeleteMarker": properties["ExpiredObjectDeleteMarker"]}
        )
    return arguments


MULTI_RESOURCE_CONVERTERS: Final = {
    "EC2::SecurityGroup": convert_security_group,
    "S3::Bucket": convert_bucket,
}


# --- Adapt the depot's resources to Terraform, which has no stack for an instance to query
#
# With CloudFormation, the depot's instance finds its volume through the stack. Terraform can look
# up a subnet's zone, so the volume is created first and its ID replaces the stack's ID in the user
# data. As a result, Terraform terminates the instance before it takes the volume's final snapshot.


def adapt_depot(original: Mapping[str, Resource]) -> dict[str, Resource]:
    """Return a copy of the resources in which the depot does not use CloudFormation."""
    resources = deepcopy(dict(original))
    if "DepotTemplate" not in resources:
        return resources
    policy = resources["DepotPolicy"]["Properties"]["PolicyDocument"]
    policy["Statement"] = [
        rule for rule in policy["Statement"] if rule["Resource"] != {"Fn::Sub": STACK_ID}
    ]
    if "DepotVolume" in resources:
        instance = resources["Depot"]["Properties"]
        volume_reference = "${DepotVolume}"
        zone = Expression("data.aws_subnet.depot.availability_zone")
        resources["DepotVolume"]["Properties"]["AvailabilityZone"] = zone
        # With this argument, EC2 rejects a subnet in which the volume cannot be attached.
        instance["AvailabilityZone"] = attribute("AvailabilityZone", "DepotVolume")
    else:
        instance = resources["DepotTemplate"]["Properties"]["LaunchTemplateData"]
        volume_reference = ""
    user_data = instance["UserData"]["Fn::Base64"]
    user_data["Fn::Sub"] = user_data["Fn::Sub"].replace(STACK_ID, volume_reference)
    return resources


def render_depot_data_sources(template: Template) -> list[str]:
    if "DepotVolume" not in template["Resources"]:
        return []
    subnet = References(template).resolve(template["Resources"]["Depot"]["Properties"]["SubnetId"])
    return [render_block('data "aws_subnet" "depot"', {"id": subnet})]


def list_group_prefixes(template: Template) -> list[str]:
    """Return the start of the logical IDs of each group of hosts, such as `Host` or `WebHost`."""
    names = template["Resources"]
    return [name.removesuffix("Scaling") for name in names if name.endswith("HostScaling")]


def adapt_launches(template: Template) -> dict[str, Resource]:
    """Return the template's resources with the launch settings adapted to Terraform."""
    resources = deepcopy(template["Resources"])
    for prefix in list_group_prefixes(template):
        _adapt_group(template, resources, prefix)
    return resources


def _adapt_group(template: Template, resources: dict[str, Resource], prefix: str) -> None:
    if find_image_parameter(template, prefix):
        launch_data = resources[f"{prefix}Template"]["Properties"]["LaunchTemplateData"]
        launch_data["ImageId"] = Expression("data.aws_ssm_parameter.host_image.insecure_value")
    _remove_stack_signals(resources, prefix)
    # Instead of a signal, Terraform waits until the hosts are in service. It cannot do so if their
    # packages come from a depot in the same module, which is still empty when the hosts start.
    if "Depot" not in template["Outputs"]:
        group = resources[f"{prefix}Scaling"]["Properties"]
        group["WaitForCapacityTimeout"] = f"{CREATION_MINUTES}m"
        # Otherwise one failed launch taints the group, and the next apply replaces all its hosts.
        group["IgnoreFailedScalingActivities"] = True
    _add_launch_hook_resource(resources, prefix)


def _remove_stack_signals(resources: dict[str, Resource], prefix: str) -> None:
    """Keep the hosts from signaling a CloudFormation stack, and remove their permission for it."""
    launch_data = resources[f"{prefix}Template"]["Properties"]["LaunchTemplateData"]
    user_data = launch_data["UserData"]["Fn::Base64"]
    # Hosts send no signal if the stack name is empty.
    user_data["Fn::Sub"] = user_data["Fn::Sub"].replace("${AWS::StackName}", "")
    policy = resources[f"{prefix}Policy"]["Properties"]["PolicyDocument"]
    policy["Statement"] = [
        statement
        for statement in policy["Statement"]
        if statement["Resource"] != ref("AWS::StackId")
    ]


def _add_launch_hook_resource(resources: dict[str, Resource], prefix: str) -> None:
    """Manage the launching lifecycle hook in a resource that is separate from its group.

    A change to an initial hook would replace the group and all its hosts. The terminating hook has
    no such resource, because `terraform destroy` would delete it before the hosts have drained.
    """
    group = resources[f"{prefix}Scaling"]["Properties"]
    group["Lifecycle"] = {"IgnoreChanges": [Expression("initial_lifecycle_hook")]}
    (hook,) = (
        hook
        for hook in group["LifecycleHookSpecificationList"]
        if hook["LifecycleHookName"] == LAUNCH_HOOK
    )
    resources[f"{prefix}Launching"] = resource(
        "AutoScaling::LifecycleHook", {"AutoScalingGroupName": ref(f"{prefix}Scaling"), **hook}
    )


def find_image_parameter(template: Template, prefix: str) -> str:
    """Return the SSM parameter from which CloudFormation would read the AMI, or ""."""
    image = template["Resources"][f"{prefix}Template"]["Properties"]["LaunchTemplateData"][
        "ImageId"
    ]
    reference = DYNAMIC_REFERENCE.fullmatch(image if isinstance(image, str) else image["Fn::Sub"])
    return reference["parameter"] if reference else ""


def declare_image_source(template: Template) -> Iterator[str]:
    """Yield the data source that reads the hosts' AMI, if the launch template needs one."""
    # All groups have the same image.
    parameters = (find_image_parameter(template, name) for name in list_group_prefixes(template))
    if parameter := max(parameters):
        yield render_block(
            'data "aws_ssm_parameter" "host_image"',
            Block(name=References(template).translate_sub(parameter)),
        )
