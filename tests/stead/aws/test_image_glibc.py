"""Tests that `stead aws template` detects packages that need a newer glibc than the image has."""

import pytest
from click.testing import CliRunner

from hart.installed.c_library import MANIFEST_LINE
from hart.root import Root
from hart.target import Target, host_target
from stead.aws import image_glibc
from stead.cli.aws.template import template
from tests.support.depot.simulator import ident, make_package


@pytest.mark.parametrize(
    ("needed", "service", "image", "outcome"),
    [
        ("2.36", "acme/web", "amazon-linux", "warning"),
        ("2.36", str(ident("acme/web")), "amazon-linux", "error"),
        ("2.34", "acme/web", "amazon-linux", "ok"),
        ("2.36", "acme/web", "ubuntu", "ok"),
        ("2.41", "acme/web", "ubuntu", "warning"),
        ("2.36", "acme/web/9", "amazon-linux", "ok"),  # No local build has version 9.
        ("2.41", "acme/web", "/stead/prod/image", "ok"),  # A custom image is not checked.
    ],
)
def test_glibc_requirement_of_the_latest_build_is_checked_against_the_image(
    tmp_path, monkeypatch, needed, service, image, outcome
) -> None:
    """Amazon Linux has glibc 2.34, and Ubuntu has 2.39.

    A mismatch is an error only for an exact release, because a channel may have another build.
    """
    warnings = []
    monkeypatch.setenv("STEAD_ROOT", str(tmp_path))
    monkeypatch.setattr(image_glibc, "warn", warnings.append)
    make_package(Root(tmp_path).artifacts, "acme/web", manifest=MANIFEST_LINE.format(needed))
    arch = "arm64" if host_target() == Target.AARCH64_LINUX else "x86-64"
    arguments = f"--json --service {service} --image {image} --arch {arch} --url https://depot.test"
    if not image.startswith("/"):
        arguments += f" --archive s3://acme/stead.tar.gz --sha256 {'0' * 64}"
    result = CliRunner().invoke(template, arguments)
    if outcome == "error":
        assert result.exception.data["needed"] == needed
        assert not result.stdout
    else:
        assert result.exception is None
    assert bool(warnings) == (outcome == "warning")
