"""`stead aws image`, and hosts that start from such an image."""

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
from stead.aws.template.fleet import Fleet
from stead.aws.template.image import ImagePlan, build_image_template, render_build_script
from stead.aws.template.stack import build_fleet_template
from stead.aws.template.yaml_text import render_yaml
from steadlib.clouds.aws.client import Aws, with_aws
from steadlib.errors import LimitError, UsageError
from supervisor.clouds.aws.permissions import load_permissions
from tests.support import forked
from tests.support.aws.fake_aws import Front
from tests.support.aws.fake_programs import program
from tests.support.aws.fleets import ARCHIVE, FLEETS, SHA256
from tests.support.paths import PROJECT
from tests.support.supervisor.real_depot import KEY, depot

pytestmark = pytest.mark.slow
PLAIN = Fleet(archive=ARCHIVE, archive_sha256=SHA256)
OF_SERVICES = Fleet(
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
        fleet=OF_SERVICES,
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
def test_cfn_lint_finds_nothing(plan: ImagePlan) -> None:
    """moto has no Image Builder; cfn-lint has its schema."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # of its dependencies
        from cfnlint import api

        found = api.lint(
            render_yaml(build_image_template(plan)), config=api.ManualArgs(regions=["eu-west-1"])
        )
    assert [f"{match.linenumber}: {match.rule.id} {match.message}" for match in found] == []


def test_another_archive_makes_another_recipe() -> None:
    """AWS changes no recipe, and refuses a second one of the same name and version."""
    names = [
        build_image_template(ImagePlan(fleet=fleet))["Resources"][kind]["Properties"]["Name"]
        for fleet in (PLAIN, Fleet(archive=ARCHIVE, archive_sha256=SHA256[::-1]))
        for kind in ("Component", "Recipe")
    ]
    assert names[0] == names[1] != names[2] == names[3]


def test_packages_of_services_are_installed(tmp_path: Path) -> None:
    """By the script that Image Builder runs, on a host where the archive is installed already."""
    program(tmp_path / "opt/stead/bin/stead", STEAD)
    (tmp_path / "opt/stead/archive").write_text(f"{SHA256}\n")
    program(tmp_path / "bin/nft", "#!/bin/sh\n")
    with depot(tmp_path / "depot") as place:
        place.publish("t/web/1.0/20260101000000")
        fleet = Fleet(
            archive=ARCHIVE,
            archive_sha256=SHA256,
            depot_url=place.url,
            origin_keys=(KEY.public.text(),),
        )
        commands = render_build_script(ImagePlan(fleet=fleet, packages=("t/web",))).replace(
            "/opt/stead", f"{tmp_path}/opt/stead"
        )
        host = Root(tmp_path / "root")
        env = {"PATH": f"{tmp_path / 'bin'}:/usr/bin:/bin", "STEAD_ROOT": str(host.path)}
        done = subprocess.run(
            ["bash", "-c", commands], env=env, capture_output=True, text=True, check=False
        )
    assert done.returncode == 0, done.stderr
    assert (host.path / "pkgs/t/web/1.0/20260101000000/IDENT").is_file()
    assert not host.sup.exists(), "a host's identity would be that of all"


def test_hosts_start_from_the_named_image(aws: Front) -> None:
    """An AMI, or at each launch the one in the parameter, which moto does not look up."""

    async def images(connection: Aws, image: str) -> set[str]:
        template = render_yaml(
            build_fleet_template(
                Fleet(image=image, port=0, ring=image.strip("/")[:3]), load_permissions()
            )
        )
        given = {
            "StackName": image.strip("/")[:3],
            "TemplateBody": template,
            "Capabilities": ["CAPABILITY_IAM"],
        }
        await connection.call("cloudformation", "CreateStack", **given)
        found = await connection.call(
            "ec2",
            "DescribeInstances",
            Filters=[{"Name": "tag:ring", "Values": [image.strip("/")[:3]]}],
        )
        return {each["ImageId"] for group in found["Reservations"] for each in group["Instances"]}

    async def run(connection: Aws) -> None:
        known: str = (await connection.call("ec2", "DescribeImages", Owners=["amazon"]))["Images"][
            0
        ]["ImageId"]
        assert await images(connection, known) == {known}
        assert await images(connection, "/stead/prod/image") == {"resolve:ssm:/stead/prod/image"}

    with_aws(run)


@pytest.mark.parametrize(
    ("plan", "words"),
    [
        ({"fleet": FLEETS["image"]}, "is required"),
        ({"fleet": PLAIN, "subnet": "subnet-1"}, "must be used together with --security-group"),
        ({"fleet": PLAIN, "packages": ("t/web",)}, "requires a depot to install from"),
        ({"fleet": OF_SERVICES, "packages": ("t/$(id)",)}, "shell metacharacter"),
    ],
)
def test_options_that_make_no_image(plan: dict[str, Any], words: str) -> None:
    with pytest.raises(UsageError, match=words):
        ImagePlan(**plan)


def test_a_component_has_a_limit() -> None:
    keys = Fleet(
        archive=ARCHIVE,
        archive_sha256=SHA256,
        depot_url="https://x",
        origin_keys=(KEY.public.text(),) * 200,
    )
    with pytest.raises(LimitError, match="Image Builder accepts at most 16000"):
        build_image_template(ImagePlan(fleet=keys, packages=("t/web",)))


def test_the_command_prints_it(tmp_path: Path) -> None:
    clean = {
        name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "STEAD_"))
    }
    done = forked.stead(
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
        env=clean | {"STEAD_ROOT": str(tmp_path), "HOME": str(tmp_path)},
    )
    assert done.returncode == 0, done.stderr
    assert "has no public key of acme" in done.stderr
    assert (
        json.loads(done.stdout)["Resources"]["ImageParameter"]["Properties"]["Name"]
        == "/stead/test/image"
    )
