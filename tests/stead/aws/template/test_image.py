"""Tests for `stead aws image`, which generates an EC2 Image Builder template."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import warnings
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from stead.aws.template.image import ImagePlan, build_image_template, render_build_script
from stead.aws.template.options import Fleet
from stead.aws.template.stack import build_fleet_template
from stead.aws.template.yaml_text import render_yaml
from steadlib.clouds.aws.client import Aws, with_aws
from steadlib.errors import LimitError, UsageError
from supervisor.features.clouds.aws.permissions import load_permissions
from tests.support import forked
from tests.support.aws.fake_aws import AwsProxy
from tests.support.aws.fake_programs import write_executable
from tests.support.aws.fleets import ARCHIVE, FLEETS, SHA256
from tests.support.paths import PROJECT
from tests.support.supervisor.real_depot import KEY, depot

pytestmark = pytest.mark.slow
PLAIN = Fleet(archive=ARCHIVE, archive_sha256=SHA256)
WITH_DEPOT = Fleet(
    archive="https://example.org/stead-0.1.0-aarch64-linux.tar.gz",
    archive_sha256=SHA256,
    arch="arm64",
    image="ubuntu",
    depot_url="https://depot.example.org",
    origin_keys=(KEY.public.text(),),
)
PLANS = [
    ImagePlan(fleet=PLAIN),
    ImagePlan(
        fleet=WITH_DEPOT,
        packages=("t/web",),
        subnet="subnet-0123456789abcdef0",
        security_group="sg-0123456789abcdef0",
    ),
]
STEAD = (
    f"#!{sys.executable}\nimport sys\nsys.path.insert(0, {str(PROJECT)!r})\nimport stead\n"
    "stead.main()\n"
)


@pytest.mark.parametrize("plan", PLANS)
def test_template_passes_cfn_lint(plan: ImagePlan) -> None:
    """moto does not emulate Image Builder, so the template is only checked against the schema."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # The dependencies of cfn-lint emit warnings.
        from cfnlint import api

        matches = api.lint(
            render_yaml(build_image_template(plan)), config=api.ManualArgs(regions=["eu-west-1"])
        )
    assert [f"{match.linenumber}: {match.rule.id} {match.message}" for match in matches] == []


def test_recipe_name_changes_with_the_archive() -> None:
    """Recipes are immutable, and AWS rejects a second one with the same name and version."""
    names = [
        build_image_template(ImagePlan(fleet=fleet))["Resources"][kind]["Properties"]["Name"]
        for fleet in (PLAIN, Fleet(archive=ARCHIVE, archive_sha256=SHA256[::-1]))
        for kind in ("Component", "Recipe")
    ]
    # For each archive, the component and the recipe share a name.
    assert names[0] == names[1] != names[2] == names[3]


def test_build_script_installs_service_packages(tmp_path: Path) -> None:
    """The script runs on a host where the Stead archive is already installed."""
    write_executable(tmp_path / "opt/stead/bin/stead", STEAD)
    (tmp_path / "opt/stead/archive").write_text(f"{SHA256}\n")
    write_executable(tmp_path / "bin/nft", "#!/bin/sh\n")
    with depot(tmp_path / "depot") as server:
        server.publish("t/web/1.0/20260101000000")
        fleet = Fleet(
            archive=ARCHIVE,
            archive_sha256=SHA256,
            depot_url=server.url,
            origin_keys=(KEY.public.text(),),
        )
        commands = render_build_script(ImagePlan(fleet=fleet, packages=("t/web",))).replace(
            "/opt/stead", f"{tmp_path}/opt/stead"
        )
        host = Root(tmp_path / "root")
        env = {"PATH": f"{tmp_path / 'bin'}:/usr/bin:/bin", "STEAD_ROOT": str(host.path)}
        result = subprocess.run(
            ["bash", "-c", commands], env=env, capture_output=True, text=True, check=False
        )
    assert result.returncode == 0, result.stderr
    assert (host.path / "pkgs/t/web/1.0/20260101000000/IDENT").is_file()
    assert not host.sup.exists(), "all hosts from the image would share one identity"


def test_hosts_start_from_the_named_image(aws: AwsProxy) -> None:
    """The image is an AMI ID or an SSM parameter, which moto leaves unresolved."""

    async def launch_and_list_images(connection: Aws, image: str) -> set[str]:
        template = render_yaml(
            build_fleet_template(
                Fleet(image=image, port=0, ring=image.strip("/")[:3]), load_permissions()
            )
        )
        parameters = {
            "StackName": image.strip("/")[:3],
            "TemplateBody": template,
            "Capabilities": ["CAPABILITY_IAM"],
        }
        await connection.call("cloudformation", "CreateStack", **parameters)
        response = await connection.call(
            "ec2",
            "DescribeInstances",
            Filters=[{"Name": "tag:ring", "Values": [image.strip("/")[:3]]}],
        )
        return {
            instance["ImageId"]
            for group in response["Reservations"]
            for instance in group["Instances"]
        }

    async def run(connection: Aws) -> None:
        image_id: str = (await connection.call("ec2", "DescribeImages", Owners=["amazon"]))[
            "Images"
        ][0]["ImageId"]
        assert await launch_and_list_images(connection, image_id) == {image_id}
        assert await launch_and_list_images(connection, "/stead/prod/image") == {
            "resolve:ssm:/stead/prod/image"
        }

    with_aws(run)


@pytest.mark.parametrize(
    ("plan", "message"),
    [
        ({"fleet": FLEETS["image"]}, "is required"),
        ({"fleet": PLAIN, "subnet": "subnet-1"}, "must be used together with --security-group"),
        ({"fleet": PLAIN, "packages": ("t/web",)}, "requires a depot to install from"),
        ({"fleet": WITH_DEPOT, "packages": ("t/$(id)",)}, "shell metacharacter"),
    ],
)
def test_invalid_options_are_rejected(plan: dict[str, Any], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        ImagePlan(**plan)


def test_oversized_component_is_rejected() -> None:
    fleet = Fleet(
        archive=ARCHIVE,
        archive_sha256=SHA256,
        depot_url="https://x",
        origin_keys=(KEY.public.text(),) * 200,
    )
    with pytest.raises(LimitError, match="Image Builder accepts at most 16000"):
        build_image_template(ImagePlan(fleet=fleet, packages=("t/web",)))


def test_command_prints_the_template_and_warns_about_missing_keys(tmp_path: Path) -> None:
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "STEAD_"))
    }
    result = forked.stead(
        "aws",
        "image",
        "--archive",
        ARCHIVE,
        "--sha256",
        SHA256,
        "--ring",
        "test",
        "--package=acme/web",
        "--url=https://depot.example.org",
        "--json",
        env=environment | {"STEAD_ROOT": str(tmp_path), "HOME": str(tmp_path)},
    )
    assert result.returncode == 0, result.stderr
    assert "has no public key of acme" in result.stderr
    assert (
        json.loads(result.stdout)["Resources"]["ImageParameter"]["Properties"]["Name"]
        == "/stead/test/image"
    )
