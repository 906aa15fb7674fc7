"""Tests for the names, versions, control files and scripts of exported Debian packages."""

from __future__ import annotations

import subprocess

import pytest
from univers.versions import DebianVersion

from builder.outputs.export.deb_control import (
    Control,
    format_maintainer,
    format_version,
    release_package_name,
    render_config,
    render_control_file,
    render_release_scripts,
    render_service_scripts,
    render_supervisor_scripts,
    service_package_name,
)
from builder.outputs.export.manifest_fields import ManifestFields, parse_manifest_fields
from hart.ident import Ident
from hart.target import Target
from hart.version import ident_key

IDENT = Ident.parse("acme/Web_X/v1.2-rc+1/20260102030405")


def test_names_and_versions_are_converted_to_debian_syntax() -> None:
    assert service_package_name(IDENT) == "acme-web-x"
    assert release_package_name(IDENT) == "acme-web-x-v1.2-rc+1-20260102030405"
    assert format_version(IDENT) == "1.2~rc+1-20260102030405"
    assert format_version(Ident.parse("a/b/3.0/20260102030405")) == "3.0-20260102030405"


def test_debian_orders_versions_as_stead_does() -> None:
    """`apt upgrade` must replace a release candidate with the final release, and never
    downgrade.
    """
    ordered = [
        "master",
        "0.9",
        "1.0.0-alpha",
        "1.0.0-rc1",
        "v1.0.0",
        "1.1.1a",
        "1.1.1",
        "1.2-3_x",
        "1.2.0.1",
        "1.10",
    ]
    idents = [Ident.parse(f"a/b/{version}/20260102030405") for version in ordered]
    assert sorted(idents, key=ident_key) == idents
    assert sorted((format_version(ident) for ident in idents), key=DebianVersion) == [
        format_version(ident) for ident in idents
    ]


def test_a_control_file_has_no_empty_fields_and_folds_its_description() -> None:
    control = Control(
        name="acme-web",
        version="1-2",
        target=Target.X86_64_LINUX,
        manifest_fields=ManifestFields(description="A web\napplication. " + "Long " * 30),
        maintainer="",
        summary="service acme/web",
        depends=("stead", "stead"),
        size=1025,
    )
    lines = render_control_file(control).decode().splitlines()
    assert lines[:6] == [
        "Package: acme-web",
        "Version: 1-2",
        "Architecture: amd64",
        "Maintainer: Unknown <root@localhost>",
        "Installed-Size: 2",  # 1,025 bytes, rounded up to KiB.
        "Depends: stead",
    ]
    assert "Description: service acme/web" in lines
    assert all(
        line.startswith(" ") and len(line) < 80
        for line in lines[lines.index("Description: service acme/web") + 1 :]
    )


@pytest.mark.parametrize(
    ("text", "maintainer"),
    [
        ("Ann Lee <ann@example.org>", "Ann Lee <ann@example.org>"),
        ("<ann@example.org>", "ann@example.org <ann@example.org>"),
        ("Ann", ""),
    ],
)
def test_a_maintainer_needs_an_address(text: str, maintainer: str) -> None:
    assert format_maintainer(text) == maintainer


def test_maintainer_scripts_have_valid_shell_syntax() -> None:
    for scripts in (
        render_supervisor_scripts(),
        render_release_scripts("/hab", IDENT),
        # The apostrophe tests shell quoting.
        render_service_scripts("/hab", IDENT, ["we'b"]),
    ):
        for text in scripts.values():
            subprocess.run(["sh", "-n"], input=text.encode(), check=True)


def test_config_file_lists_defaults_as_comments() -> None:
    lines = render_config(IDENT, "port = 1\n\n[a]\nb = 2\n").decode().splitlines()
    assert all(line.startswith("#") for line in lines)
    assert lines[-4:] == ["# port = 1", "#", "# [a]", "# b = 2"]


def test_manifest_placeholders_are_parsed_as_empty_fields() -> None:
    text = (
        "# acme / web\nNo description provided\n\n* __Maintainer__: Ann <a@b.c>\n"
        "* __Upstream URL__: No upstream URL provided\n"
    )
    assert parse_manifest_fields(text + "* __License__: Apache-2.0 MIT\n") == ManifestFields(
        maintainer="Ann <a@b.c>", license="Apache-2.0 MIT"
    )
