"""The hosts' Auto Scaling group and launch template, in CloudFormation and in Terraform."""

from dataclasses import replace

import pytest

from stead.aws.template.stack import build_fleet_template
from stead.aws.template.terraform.hcl import Expression
from stead.aws.template.terraform.module import convert_resources, render_module
from stead.aws.template.user_data import render_host_script
from supervisor.clouds.aws.permissions import load_permissions
from tests.support.aws.fleets import FLEETS


def translate(fleet):
    return {
        name: body
        for _, name, body in convert_resources(
            build_fleet_template(fleet, load_permissions()), fleet.ring
        )
    }


def test_a_stack_waits_for_as_many_signals_as_it_starts_hosts():
    """The number follows the parameter, which can be overridden with Hosts=0."""
    group = build_fleet_template(FLEETS["plain"], load_permissions())["Resources"]["HostScaling"]
    assert (
        group["CreationPolicy"]["ResourceSignal"]["Count"]
        == group["Properties"]["MinSize"]
        == {"Ref": "Hosts"}
    )


@pytest.mark.parametrize(
    ("name", "waits"), [("plain", True), ("depot", False), ("depot-without-state", False)]
)
def test_creation_waits_for_services_unless_the_depot_is_new_too(name, waits):
    assert ("stead-launch signal" not in render_host_script(FLEETS[name])) is waits
    assert (translate(FLEETS[name])["host_scaling"]["wait_for_capacity_timeout"] != "0") is waits
    assert (
        translate(FLEETS[name])["host_scaling"].get("ignore_failed_scaling_activities", False)
        is waits
    )


@pytest.mark.parametrize(
    ("name", "image", "source"),
    [
        ("plain", {"Fn::Sub": "{{resolve:ssm:${Image}}}"}, "var.image"),
        ("image", "{{resolve:ssm:/stead/prod/image}}", '"/stead/prod/image"'),
    ],
)
def test_the_image_of_a_warm_pool_is_resolved_before_it_reaches_the_launch_template(
    name, image, source
):
    template = build_fleet_template(replace(FLEETS[name], warm_pool=1), load_permissions())
    text = render_module(template, "prod")
    assert (
        template["Resources"]["HostTemplate"]["Properties"]["LaunchTemplateData"]["ImageId"]
        == image
    )
    assert "resolve:ssm" not in text
    assert f'data "aws_ssm_parameter" "host_image" {{\n  name = {source}\n' in text


def test_terraform_updates_the_launching_hook_without_replacing_the_group():
    translated = translate(FLEETS["plain"])
    assert translated["host_scaling"]["lifecycle"]["ignore_changes"] == [
        Expression("initial_lifecycle_hook")
    ]
    assert translated["host_launching"]["default_result"] == "ABANDON"
