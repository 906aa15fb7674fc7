"""Tests for the template options that select where hosts download Stead from."""

from __future__ import annotations

import json
import os

import pytest

from stead.aws.template.depot_user_data import render_depot_user_data
from stead.aws.template.options import Fleet
from stead.aws.template.stack import build_fleet_template
from stead.aws.template.user_data import USER_DATA_MAX, render_host_user_data
from steadlib.errors import UsageError
from supervisor.features.clouds.aws.permissions import load_permissions
from tests.support import forked
from tests.support.aws.fleets import ARCHIVE, FLEETS, SHA256, WHEEL


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ({}, "is required to install Stead on the hosts"),
        (
            {"archive": ARCHIVE, "archive_sha256": SHA256, "wheel": WHEEL},
            "remove one of the two options",
        ),
        ({"archive": ARCHIVE}, "requires --sha256"),
        ({"archive": ARCHIVE, "archive_sha256": SHA256[1:]}, "requires --sha256"),
        ({"archive": "stead.tar.gz", "archive_sha256": SHA256}, "neither https"),
        ({"archive": "https://example.org/$(id)", "archive_sha256": SHA256}, "neither https"),
        (
            {"archive": ARCHIVE, "archive_sha256": SHA256, "arch": "arm64"},
            "is built for x86-64, but the hosts are arm64",
        ),
        (
            {"archive": ARCHIVE, "archive_sha256": SHA256, "arch": "arm64"},
            "set ARCHITECTURES for make release",
        ),
        ({"wheel": WHEEL, "archive_sha256": SHA256}, "requires --archive"),
    ],
)
def test_invalid_source_is_rejected(source: dict[str, str], message: str) -> None:
    with pytest.raises(UsageError) as caught:
        Fleet(**source)  # type: ignore[arg-type]
    assert message in f"{caught.value} {caught.value.next}"


def test_archive_install_needs_no_system_python_or_package_index() -> None:
    """This applies to both the service hosts and the depot host."""
    for fleet in (FLEETS["archive"], FLEETS["archive-of-a-server"]):
        for text in (render_host_user_data(fleet), render_depot_user_data(fleet)):
            assert not [
                word
                for word in ("pip", "venv", "mamba", "package_update", "botocore")
                if word in text
            ]
            assert len(text.encode()) < USER_DATA_MAX / 2, "too little space is left for --file"


def test_the_roles_may_read_the_archive() -> None:
    resources = build_fleet_template(FLEETS["archive"], load_permissions())["Resources"]
    for name in ("HostPolicy", "DepotPolicy"):
        (archive_statement,) = (
            statement
            for statement in resources[name]["Properties"]["PolicyDocument"]["Statement"]
            if statement["Sid"] == "Archive"
        )
        assert archive_statement["Action"] == ["s3:GetObject"]
        assert archive_statement["Resource"] == {
            "Fn::Sub": "arn:${AWS::Partition}:s3:::acme-stead/stead-0.1.0-x86_64-linux.tar.gz"
        }


def test_command_accepts_archive_options_and_suggests_them_when_missing() -> None:
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "STEAD_"))
    }
    result = forked.stead(
        "aws", "template", "--archive", ARCHIVE, "--sha256", SHA256, "--json", env=environment
    )
    assert result.returncode == 0, result.stderr
    assert SHA256 in str(json.loads(result.stdout)["Resources"]["HostTemplate"])
    result = forked.stead("aws", "template", env=environment)
    assert result.returncode == 2  # A usage error.
    assert "next: run make release, then pass --archive URL --sha256 HEX" in result.stderr
