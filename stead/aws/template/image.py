"""Generate a CloudFormation template that builds a Stead AMI with EC2 Image Builder.

Hosts launched from the image download nothing before they join their ring. The image contains no
host-specific data, such as the ring's key or a member identity. CloudFormation waits for the build
and then writes the image ID to an SSM parameter, which launch templates read at every launch.
"""

from __future__ import annotations

import json
from hashlib import sha256
from typing import Final

from msgspec import Struct

from stead.aws.template.archive_install import (
    INSTALL_NFTABLES,
    build_archive_statements,
    render_archive_install,
)
from stead.aws.template.elements import (
    Parameter,
    Resource,
    ResourceAttributes,
    Template,
    Value,
    attribute,
    ref,
    resource,
)
from stead.aws.template.hosts import build_root_disk
from stead.aws.template.iam_roles import build_role
from stead.aws.template.options import DEFAULT_INSTANCE_TYPES, PARAMETER_PREFIX, SHELL_SAFE, Fleet
from stead.aws.template.user_data import INSTALL_DIR
from stead.aws.template.yaml_text import render_yaml
from steadlib.errors import LimitError, UsageError

COMPONENT_MAX: Final = 16_000  # Image Builder's size limit for a component, in characters.
# The managed IAM policies that build instances need.
MANAGED_POLICIES: Final = ("EC2InstanceProfileForImageBuilder", "AmazonSSMManagedInstanceCore")
INSTALL_PACKAGES: Final = """\
import_key() {{ printf '%s\\n' "$@" | {stead}/bin/stead origin key import; }}
{keys}\
retry {stead}/bin/stead pkg install {packages}{url}
"""


class ImagePlan(Struct, frozen=True, kw_only=True):
    """The settings for building an image.

    `fleet` provides the archive, the operating system and the depot. `packages` lists additional
    packages to install.
    """

    fleet: Fleet
    packages: tuple[str, ...] = ()
    subnet: str = ""  # The subnet of the build instance, or empty for the default VPC.
    security_group: str = ""

    def __post_init__(self) -> None:
        if not self.fleet.archive:
            raise UsageError(
                "--archive",
                "is required to install Stead in the image",
                next="run make release, then pass --archive URL --sha256 HEX",
            )
        if bool(self.subnet) != bool(self.security_group):
            raise UsageError("--subnet", "must be used together with --security-group")
        if self.packages and not self.fleet.depot_url:
            raise UsageError("--package", "requires a depot to install from", next="add --url URL")
        if invalid := next(
            (package for package in self.packages if not SHELL_SAFE.fullmatch(package)), None
        ):
            raise UsageError(f"--package {invalid!r}", "contains a shell metacharacter")

    @property
    def ssm_parameter_name(self) -> str:
        return f"{PARAMETER_PREFIX}/{self.fleet.ring}/image"


def render_build_script(plan: ImagePlan) -> str:
    """Return the script that the build instance runs as root."""
    text = render_archive_install(plan.fleet, INSTALL_DIR) + INSTALL_NFTABLES
    if plan.packages:
        keys = ""
        for key in plan.fleet.origin_keys:
            quoted_lines = " ".join(f"'{line}'" for line in key.splitlines())
            keys += f"import_key {quoted_lines}\n"
        text += INSTALL_PACKAGES.format(
            stead=INSTALL_DIR,
            keys=keys,
            packages=" ".join(plan.packages),
            url=f" --url {plan.fleet.depot_url}",
        )
    return text


def render_component(plan: ImagePlan) -> str:
    """Return the Image Builder component, or raise LimitError if it is too long."""
    steps = {"build": render_build_script(plan), "validate": f"{INSTALL_DIR}/bin/stead --version\n"}
    phases = [
        {
            "name": phase,
            "steps": [
                {"name": "Stead", "action": "ExecuteBash", "inputs": {"commands": [commands]}}
            ],
        }
        for phase, commands in steps.items()
    ]
    text = render_yaml({"name": "stead", "schemaVersion": "1.0", "phases": phases})
    if len(text) > COMPONENT_MAX:
        raise LimitError(
            "component",
            f"has {len(text)} characters, but Image Builder accepts at most {COMPONENT_MAX}",
            next="pass fewer --origin-key options",
        )
    return text


def build_image_template(plan: ImagePlan) -> Template:
    """Return the template that builds the image."""
    fleet = plan.fleet
    recipe_resources = _build_recipe_resources(plan)
    roles = _build_builder_role(fleet)
    # The policy exists only if the archive is downloaded from S3.
    dependencies: ResourceAttributes = (
        {"DependsOn": "BuilderPolicy"} if "BuilderPolicy" in roles else {}
    )
    ssm_parameter = {
        "Name": plan.ssm_parameter_name,
        "Type": "String",
        "DataType": "aws:ec2:image",
        "Value": attribute("ImageId", "Image"),
    }
    build_number: Parameter = {
        "Type": "Number",
        "Default": 1,
        "MinValue": 1,
        "Description": "Increase this number to build a new image with the latest OS updates",
    }
    return {
        "AWSTemplateFormatVersion": "2010-09-09",
        "Description": f"Image for hosts of the ring {fleet.ring}, made by stead aws image",
        "Parameters": {"Build": build_number},
        "Resources": {
            **roles,
            **recipe_resources,
            "Builder": _build_infrastructure(plan),
            "Image": resource(
                "ImageBuilder::Image",
                {"ImageRecipeArn": ref("Recipe"), "InfrastructureConfigurationArn": ref("Builder")},
                **dependencies,
            ),
            "ImageParameter": resource("SSM::Parameter", ssm_parameter),
        },
        "Outputs": {
            "Image": {
                "Description": "AMI ID to pass to stead aws template --image",
                "Value": attribute("ImageId", "Image"),
            }
        },
    }


def _build_recipe_resources(plan: ImagePlan) -> dict[str, Resource]:
    """Return the component that installs Stead, and the recipe that applies it to the OS image.

    Components and recipes are immutable, so their names include a digest of their contents.
    """
    component = render_component(plan)
    recipe: dict[str, object] = {
        "ParentImage": f"ssm:{plan.fleet.image_parameter}",
        **build_root_disk(plan.fleet),
    }
    digest = sha256((component + json.dumps(recipe)).encode()).hexdigest()[:12]
    name = f"stead-{plan.fleet.ring}-{digest}"
    return {
        "Component": resource(
            "ImageBuilder::Component",
            {"Name": name, "Version": "1.0.0", "Platform": "Linux", "Data": wrap_in_sub(component)},
        ),
        "Recipe": resource(
            "ImageBuilder::ImageRecipe",
            {
                "Name": name,
                "Version": {"Fn::Sub": "1.0.${Build}"},
                "Components": [{"ComponentArn": ref("Component")}],
                **recipe,
            },
        ),
    }


def _build_builder_role(fleet: Fleet) -> dict[str, Resource]:
    """Return the IAM resources of the build instance."""
    roles = build_role("Builder", build_archive_statements(fleet))
    roles["BuilderRole"]["Properties"]["ManagedPolicyArns"] = [
        {"Fn::Sub": f"arn:${{AWS::Partition}}:iam::aws:policy/{policy}"}
        for policy in MANAGED_POLICIES
    ]
    return roles


def _build_infrastructure(plan: ImagePlan) -> Resource:
    """Return the settings of the build instance."""
    network = (
        {"SubnetId": plan.subnet, "SecurityGroupIds": [plan.security_group]} if plan.subnet else {}
    )
    properties = {
        "Name": {"Fn::Sub": "${AWS::StackName}"},
        "InstanceProfileName": ref("BuilderProfile"),
        "InstanceTypes": [plan.fleet.instance_type or DEFAULT_INSTANCE_TYPES[plan.fleet.arch]],
        "InstanceMetadataOptions": {"HttpTokens": "required"},
        "TerminateInstanceOnFailure": True,
        **network,
    }
    return resource("ImageBuilder::InfrastructureConfiguration", properties)


def wrap_in_sub(text: str) -> Value:
    """Wrap the text in Fn::Sub if it contains `${…}` placeholders."""
    return {"Fn::Sub": text} if "${" in text else text
