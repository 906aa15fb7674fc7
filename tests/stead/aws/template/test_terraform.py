"""Tests that the Terraform module is equivalent to the CloudFormation template.
terraform_provider.json lists the AWS provider's argument names, so most checks do not need
Terraform.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from stead.aws.template.options import Fleet
from stead.aws.template.stack import build_fleet_template
from stead.aws.template.terraform.hcl import Block, Call, Expression, Text, render_block
from stead.aws.template.terraform.module import convert_resources, render_module
from supervisor.features.clouds.aws.permissions import load_permissions
from tests.support.aws.fake_aws import AwsProxy
from tests.support.aws.fleets import FLEETS, HOST_FILE, RELEASED_FLEET, RELEASED_STACK, WHEEL
from tests.support.aws.stack_group import render_user_data
from tests.support.aws.terraform import Terraform, list_schema_names, needs_terraform

SCHEMA_FILE = Path(__file__).with_name("terraform_provider.json")
META_ARGUMENTS = {"depends_on", "lifecycle", "timeouts"}
REFERENCE = re.compile(r"\b(data\.)?(aws_\w+)\.(\w+)(?:\.(\w+))?")


def render_fleet(fleet: Fleet) -> str:
    return render_module(build_fleet_template(fleet, load_permissions()), fleet.ring)


def find_unknown_names(
    body: Mapping[str, Any], schema: Mapping[str, Any], path: str
) -> Iterator[str]:
    """Yield the arguments and blocks that the provider does not define."""
    for name, value in body.items():
        blocks = [
            block
            for block in (value if isinstance(value, list) else [value])
            if isinstance(block, Block)
        ]
        if name not in META_ARGUMENTS and name not in (
            schema["blocks"] if blocks else schema["arguments"]
        ):
            yield f"{path}.{name}"
        elif name not in META_ARGUMENTS:
            for block in blocks:
                yield from find_unknown_names(block, schema["blocks"][name], f"{path}.{name}")


@pytest.mark.slow
@pytest.mark.parametrize("name", FLEETS)
def test_all_arguments_exist_and_all_references_resolve(name: str) -> None:
    schemas = json.loads(SCHEMA_FILE.read_text())
    resources = list(
        convert_resources(build_fleet_template(FLEETS[name], load_permissions()), "prod")
    )
    assert [
        path
        for kind, label, body in resources
        for path in find_unknown_names(body, schemas[kind], f"{kind}.{label}")
    ] == []
    addresses = {(kind, label) for kind, label, _ in resources}
    assert len(addresses) == len(resources)
    # Ignore strings without interpolation, whose text could look like a reference.
    code = re.sub(r'"(?:[^"$]|\$(?!\{))*"', '""', render_fleet(FLEETS[name]))
    variables = set(re.findall(r"\bvar\.(\w+)", code))
    assert variables <= set(
        re.findall(r'^variable "(\w+)"', render_fleet(FLEETS[name]), re.MULTILINE)
    )
    for data, kind, label, attribute in REFERENCE.findall(code):
        if data:
            assert f'data "{kind}" "{label}"' in render_fleet(FLEETS[name])
        else:
            assert (kind, label) in addresses
            assert (
                not attribute
                or attribute in schemas[kind]["attributes"] + schemas[kind]["arguments"]
            )


def test_replacing_the_depot_cannot_replace_its_volume() -> None:
    bodies = {
        name: render_block(kind, body)
        for kind, name, body in convert_resources(
            build_fleet_template(FLEETS["depot"], load_permissions()), "prod"
        )
    }
    assert "aws_instance" not in bodies["depot_volume"]
    assert "ignore_changes = [availability_zone]" in bodies["depot_volume"]
    assert "attach '${aws_ebs_volume.depot_volume.id}'" in bodies["depot"]
    assert re.search(r"user_data_replace_on_change += true", bodies["depot"])


@pytest.mark.parametrize("literal", ["${PORT}", "${PORT:-80}", "${a ${b}}", "${", "${!x}"])
def test_a_host_file_keeps_what_looks_like_a_placeholder(literal: str) -> None:
    module = render_fleet(replace(FLEETS["depot"], host_file=f"# <{literal}>\n"))
    assert f"<{literal}>".replace("${", "$${") in module


def test_text_is_escaped_as_terraform_reads_it() -> None:
    body = {
        "a": 'say "${NAME}" and 100%{x}\t\\',
        "longer": Text(("http://", Expression("aws_lb.balancer.dns_name"))),
        "lines": Call("base64encode", Text(("one ${A}\n  two \\n\n", Expression("var.x"), "\n"))),
        "inner": [Block(b=True), Block()],
    }
    assert (
        render_block("x", body)
        == """\
x {
  a      = "say \\"$${NAME}\\" and 100%%{x}\\t\\\\"
  longer = "http://${aws_lb.balancer.dns_name}"
  lines = base64encode(<<END_OF_TEXT
one $${A}
  two \\n
${var.x}
END_OF_TEXT
  )

  inner {
    b = true
  }

  inner {}
}
"""
    )


@needs_terraform
@pytest.mark.slow
@pytest.mark.timeout(900)
def test_terraform_accepts_the_module(tmp_path: Path) -> None:
    """Every fleet's module must pass `terraform fmt -check` and `terraform validate`."""
    terraform = Terraform(tmp_path, "http://127.0.0.1:9")
    for name, fleet in FLEETS.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "main.tf").write_text(render_fleet(fleet))
    terraform.write(
        "\n".join(f'module "{name}" {{\n  source = "./{name}"\n}}\n' for name in FLEETS)
    )
    terraform.run("init", "-input=false")
    terraform.run("fmt", "-check", "-recursive")
    terraform.run("validate")
    (provider,) = json.loads(terraform.run("providers", "schema", "-json"))[
        "provider_schemas"
    ].values()
    schemas = {
        kind: list_schema_names(provider["resource_schemas"][kind]["block"])
        for kind in json.loads(SCHEMA_FILE.read_text())
    }
    assert json.loads(SCHEMA_FILE.read_text()) == schemas, (
        f"{SCHEMA_FILE.name} has names of another version"
    )


def list_planned_changes(terraform: Terraform, *options: str) -> set[str]:
    """Return the planned changes, as TYPE.ARGUMENT for updates and TYPE.ACTION otherwise."""
    terraform.run("plan", "-input=false", "-out=next", *options)
    changes = set[str]()
    for resource in json.loads(terraform.run("show", "-json", "next"))["resource_changes"]:
        change = resource["change"]
        if change["actions"] == ["update"]:
            computed = {
                name
                for name, flags in change["after_unknown"].items()
                if "true" in json.dumps(flags)
            }
            changed = {
                name
                for name, value in change["after"].items()
                if change["before"].get(name) != value
            }
            changes |= {f"{resource['type']}.{name}" for name in changed - computed}
        elif change["actions"] != ["no-op"]:
            changes |= {f"{resource['type']}.{action}" for action in change["actions"]}
    return changes


MOTO_DRIFT = {  # moto does not store these arguments, so they appear in every plan.
    "aws_autoscaling_group.capacity_reservation_specification",
    "aws_autoscaling_group.instance_maintenance_policy",
    "aws_autoscaling_group.max_instance_lifetime",
    "aws_autoscaling_lifecycle_hook.notification_target_arn",  # moto invents these two
    "aws_autoscaling_lifecycle_hook.role_arn",
    "aws_autoscaling_policy.enabled",
    "aws_autoscaling_policy.predictive_scaling_configuration",
    "aws_route53_zone.vpc",  # moto stores it only together with PrivateZone
    # This affects rules whose source is a security group.
    "aws_vpc_security_group_ingress_rule.description",
}
DEPLOYED_FLEETS = {
    "without-a-balancer": Fleet(
        wheel=WHEEL,
        port=0,
        cloudwatch=True,
        scale_cpu=60,
        warm_pool=1,
        max_age_days=14,
        host_file=HOST_FILE,
    ),
    "depot-without-state": FLEETS["depot-without-state"],
    "endpoints": FLEETS["endpoints"],
}


@needs_terraform
@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("name", DEPLOYED_FLEETS)
def test_terraform_creates_changes_and_destroys_the_fleet(
    tmp_path: Path, aws: AwsProxy, name: str
) -> None:
    fleet = DEPLOYED_FLEETS[name]
    if fleet.depot_image:  # The provider looks up the image's root device, so the AMI must exist.
        boto3 = pytest.importorskip("boto3")
        ec2 = boto3.client("ec2", endpoint_url=aws.url, region_name="eu-west-1")
        fleet = replace(
            fleet, depot_image=ec2.describe_images(Owners=["amazon"])["Images"][0]["ImageId"]
        )
    terraform = Terraform(tmp_path, aws.url)
    terraform.write(render_fleet(fleet))
    terraform.run("init", "-input=false")
    terraform.run("apply", "-auto-approve", "-input=false")
    state = json.loads(terraform.run("show", "-json"))["values"]["root_module"]["resources"]
    (template,) = (
        resource["values"]
        for resource in state
        if resource["address"] == "aws_launch_template.host_template"
    )
    if not fleet.depot_image:
        bucket = next(
            (
                entry["values"]["id"]
                for entry in state
                if entry["address"] == "aws_s3_bucket.ring_bucket"
            ),
            "",
        )
        expected = render_user_data(
            build_fleet_template(fleet, load_permissions()),
            RingBucket=bucket,
            **{"AWS::StackName": ""},
        )
        assert b64decode(template["user_data"]).decode() == expected
    assert list_planned_changes(terraform) <= MOTO_DRIFT, "a second plan changes something"
    # With CPU scaling, the maximum size stays at 6.
    limits = {"min_size"} if fleet.scale_cpu else {"min_size", "max_size"}
    assert list_planned_changes(terraform, "-var=hosts=5") - MOTO_DRIFT == {
        f"aws_autoscaling_group.{name}" for name in limits
    }
    # A refresh would make Terraform attach the DNS zone again, which moto refuses.
    terraform.run("apply", "-auto-approve", "-input=false", "-refresh=false", "-var=hosts=5")
    terraform.run("destroy", "-auto-approve", "-input=false")
    assert terraform.run("state", "list") == ""


@needs_terraform
@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_terraform_keeps_the_volume_of_a_released_module(tmp_path: Path, aws: AwsProxy) -> None:
    """The volume survives the upgrade and a later replacement, and leaves a snapshot at the end."""
    ec2 = pytest.importorskip("boto3").client("ec2", endpoint_url=aws.url, region_name="eu-west-1")
    image = ec2.describe_images(Owners=["amazon"])["Images"][0]["ImageId"]
    terraform = Terraform(tmp_path, aws.url)

    def apply(source: str) -> dict[str, Any]:
        terraform.write(source.replace(RELEASED_FLEET.depot_image, image))
        terraform.run("init", "-input=false")
        terraform.run("apply", "-auto-approve", "-input=false")
        state = json.loads((tmp_path / "terraform.tfstate").read_text())
        return {
            resource["type"]: resource["instances"][0]["attributes"]
            for resource in state["resources"]
        }

    old = apply(RELEASED_STACK.with_suffix(".tf").read_text())
    volume = old["aws_ebs_volume"]["id"]
    ec2.stop_instances(InstanceIds=[old["aws_instance"]["id"]])
    new = apply(render_fleet(RELEASED_FLEET))
    assert new["aws_ebs_volume"]["id"] == volume
    assert new["aws_instance"]["id"] != old["aws_instance"]["id"]
    assert f"attach '{volume}'" in b64decode(new["aws_instance"]["user_data_base64"]).decode()
    assert new["aws_route53_record"]["records"] == [new["aws_instance"]["private_ip"]]
    changes = list_planned_changes(terraform, "-var=depot_generation=2")
    assert {change for change in changes if change.endswith(".delete")} == {"aws_instance.delete"}
    terraform.run("destroy", "-auto-approve", "-input=false")
    assert ec2.describe_snapshots(Filters=[{"Name": "volume-id", "Values": [volume]}])["Snapshots"]
