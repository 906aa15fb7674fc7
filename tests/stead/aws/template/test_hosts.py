"""Tests for the Auto Scaling group and launch template, in CloudFormation and Terraform."""

from dataclasses import replace

import pytest

from stead.aws.template.stack import build_fleet_template
from stead.aws.template.terraform.hcl import Expression
from stead.aws.template.terraform.module import convert_resources, render_module
from stead.aws.template.user_data import render_host_script
from supervisor.features.clouds.aws.permissions import load_permissions
from tests.support.aws.fleets import FLEETS


def build_terraform_resources(fleet):
    return {
        name: body
        for _, name, body in convert_resources(
            build_fleet_template(fleet, load_permissions()), fleet.ring
        )
    }


def test_stack_waits_for_one_signal_per_host():
    """The count refers to the Hosts parameter, because users can override it, even with 0."""
    group = build_fleet_template(FLEETS["plain"], load_permissions())["Resources"]["HostScaling"]
    assert (
        group["CreationPolicy"]["ResourceSignal"]["Count"]
        == group["Properties"]["MinSize"]
        == {"Ref": "Hosts"}
    )


@pytest.mark.parametrize(
    ("name", "should_wait"), [("plain", True), ("depot", False), ("depot-without-state", False)]
)
def test_creation_waits_for_services_unless_the_depot_is_new_too(name, should_wait):
    """A new depot (package server) is empty, so the hosts cannot start their services yet.

    They then signal success early with `stead-launch signal`, and Terraform does not wait either.
    """
    assert ("stead-launch signal" not in render_host_script(FLEETS[name])) is should_wait
    assert (
        build_terraform_resources(FLEETS[name])["host_scaling"]["wait_for_capacity_timeout"] != "0"
    ) is should_wait
    assert (
        build_terraform_resources(FLEETS[name])["host_scaling"].get(
            "ignore_failed_scaling_activities", False
        )
        is should_wait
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
    translated = build_terraform_resources(FLEETS["plain"])
    assert translated["host_scaling"]["lifecycle"]["ignore_changes"] == [
        Expression("initial_lifecycle_hook")
    ]
    assert translated["host_launching"]["default_result"] == "ABANDON"
