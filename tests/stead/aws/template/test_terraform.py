"""The Terraform module is what the CloudFormation template is.

terraform_provider.json has the names of the provider's arguments, so that most is checked without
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

from stead.aws.template.fleet import Fleet
from stead.aws.template.stack import build_fleet_template
from stead.aws.template.terraform.hcl import Block, Call, Expression, Text, render_block
from stead.aws.template.terraform.module import convert_resources, render_module
from supervisor.clouds.aws.permissions import load_permissions
from tests.support.aws.fake_aws import Front
from tests.support.aws.fleets import FLEETS, HOST_FILE, RELEASED_FLEET, RELEASED_STACK, WHEEL
from tests.support.aws.stack_group import render_user_data
from tests.support.aws.terraform import Terraform, installed, names

NAMES = Path(__file__).with_name("terraform_provider.json")
OF_ALL = {"depends_on", "lifecycle", "timeouts"}
REFERENCE = re.compile(r"\b(data\.)?(aws_\w+)\.(\w+)(?:\.(\w+))?")


def text(fleet: Fleet) -> str:
    return render_module(build_fleet_template(fleet, load_permissions()), fleet.ring)


def unknown(body: Mapping[str, Any], names: Mapping[str, Any], place: str) -> Iterator[str]:
    """Arguments and blocks that the provider does not have."""
    for name, value in body.items():
        inner = [
            each
            for each in (value if isinstance(value, list) else [value])
            if isinstance(each, Block)
        ]
        if name not in OF_ALL and name not in (names["blocks"] if inner else names["arguments"]):
            yield f"{place}.{name}"
        elif name not in OF_ALL:
            for each in inner:
                yield from unknown(each, names["blocks"][name], f"{place}.{name}")


@pytest.mark.slow
@pytest.mark.parametrize("name", FLEETS)
def test_all_arguments_exist_and_all_references_lead_somewhere(name: str) -> None:
    known = json.loads(NAMES.read_text())
    found = list(convert_resources(build_fleet_template(FLEETS[name], load_permissions()), "prod"))
    assert [
        each for kind, own, body in found for each in unknown(body, known[kind], f"{kind}.{own}")
    ] == []
    made = {(kind, own) for kind, own, _ in found}
    assert len(made) == len(found)
    # text without places could contain anything
    written = re.sub(r'"(?:[^"$]|\$(?!\{))*"', '""', text(FLEETS[name]))
    variables = set(re.findall(r"\bvar\.(\w+)", written))
    assert variables <= set(re.findall(r'^variable "(\w+)"', text(FLEETS[name]), re.MULTILINE))
    for data, kind, own, attribute in REFERENCE.findall(written):
        if data:
            assert f'data "{kind}" "{own}"' in text(FLEETS[name])
        else:
            assert (kind, own) in made
            assert (
                not attribute or attribute in known[kind]["attributes"] + known[kind]["arguments"]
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
    module = text(replace(FLEETS["depot"], host_file=f"# <{literal}>\n"))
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


@installed
@pytest.mark.slow
@pytest.mark.timeout(900)
def test_terraform_accepts_the_module(tmp_path: Path) -> None:
    """Each fleet's, in the form that `terraform fmt` writes, as a module of a configuration."""
    terraform = Terraform(tmp_path, "http://127.0.0.1:9")
    for name, fleet in FLEETS.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "main.tf").write_text(text(fleet))
    terraform.write(
        "\n".join(f'module "{name}" {{\n  source = "./{name}"\n}}\n' for name in FLEETS)
    )
    terraform.run("init", "-input=false")
    terraform.run("fmt", "-check", "-recursive")
    terraform.run("validate")
    (provider,) = json.loads(terraform.run("providers", "schema", "-json"))[
        "provider_schemas"
    ].values()
    known = {
        kind: names(provider["resource_schemas"][kind]["block"])
        for kind in json.loads(NAMES.read_text())
    }
    assert json.loads(NAMES.read_text()) == known, f"{NAMES.name} has names of another version"


def planned(terraform: Terraform, *options: str) -> set[str]:
    """What the next `apply` would change, as TYPE.ARGUMENT; for others than updates TYPE.ACTION."""
    terraform.run("plan", "-input=false", "-out=next", *options)
    found = set[str]()
    for each in json.loads(terraform.run("show", "-json", "next"))["resource_changes"]:
        change = each["change"]
        if change["actions"] == ["update"]:
            computed = {
                name
                for name, unknown in change["after_unknown"].items()
                if "true" in json.dumps(unknown)
            }
            changed = {
                name
                for name, value in change["after"].items()
                if change["before"].get(name) != value
            }
            found |= {f"{each['type']}.{name}" for name in changed - computed}
        elif change["actions"] != ["no-op"]:
            found |= {f"{each['type']}.{action}" for action in change["actions"]}
    return found


FORGOTTEN = {  # moto does not store them
    "aws_autoscaling_group.capacity_reservation_specification",
    "aws_autoscaling_group.instance_maintenance_policy",
    "aws_autoscaling_group.max_instance_lifetime",
    "aws_autoscaling_lifecycle_hook.notification_target_arn",  # moto invents these two
    "aws_autoscaling_lifecycle_hook.role_arn",
    "aws_autoscaling_policy.enabled",
    "aws_autoscaling_policy.predictive_scaling_configuration",
    "aws_route53_zone.vpc",  # moto stores it only together with PrivateZone
    "aws_vpc_security_group_ingress_rule.description",  # of rules whose source is a group
}
MADE = {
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


@installed
@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("name", MADE)
def test_terraform_creates_changes_and_destroys_the_fleet(
    tmp_path: Path, aws: Front, name: str
) -> None:
    fleet = MADE[name]
    if fleet.depot_image:  # the provider looks for its disk
        boto3 = pytest.importorskip("boto3")
        ec2 = boto3.client("ec2", endpoint_url=aws.url, region_name="eu-west-1")
        fleet = replace(
            fleet, depot_image=ec2.describe_images(Owners=["amazon"])["Images"][0]["ImageId"]
        )
    terraform = Terraform(tmp_path, aws.url)
    terraform.write(text(fleet))
    terraform.run("init", "-input=false")
    terraform.run("apply", "-auto-approve", "-input=false")
    state = json.loads(terraform.run("show", "-json"))["values"]["root_module"]["resources"]
    (template,) = (
        each["values"] for each in state if each["address"] == "aws_launch_template.host_template"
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
    assert planned(terraform) <= FORGOTTEN, "a second plan changes something"
    # the greatest number is 6 there
    limits = {"min_size"} if fleet.scale_cpu else {"min_size", "max_size"}
    assert planned(terraform, "-var=hosts=5") - FORGOTTEN == {
        f"aws_autoscaling_group.{name}" for name in limits
    }
    # A refresh would make Terraform attach the DNS zone again, which moto refuses.
    terraform.run("apply", "-auto-approve", "-input=false", "-refresh=false", "-var=hosts=5")
    terraform.run("destroy", "-auto-approve", "-input=false")
    assert terraform.run("state", "list") == ""


@installed
@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_terraform_keeps_the_volume_of_a_released_module(tmp_path: Path, aws: Front) -> None:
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
    new = apply(text(RELEASED_FLEET))
    assert new["aws_ebs_volume"]["id"] == volume
    assert new["aws_instance"]["id"] != old["aws_instance"]["id"]
    assert f"attach '{volume}'" in b64decode(new["aws_instance"]["user_data_base64"]).decode()
    assert new["aws_route53_record"]["records"] == [new["aws_instance"]["private_ip"]]
    changes = planned(terraform, "-var=depot_generation=2")
    assert {change for change in changes if change.endswith(".delete")} == {"aws_instance.delete"}
    terraform.run("destroy", "-auto-approve", "-input=false")
    assert ec2.describe_snapshots(Filters=[{"Name": "volume-id", "Values": [volume]}])["Snapshots"]
