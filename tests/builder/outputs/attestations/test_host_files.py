"""Tests for attributing files copied from the build host to their Debian or RPM packages."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from builder.execution.host_tools import owners
from builder.outputs.attestations import host_files
from builder.outputs.attestations.core.advisory import parse_purl
from hart.file_list import hash_file


def test_only_files_with_the_same_name_and_content_are_copies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only `make` is identical to the host's file, and it is reported once."""
    host, tree = tmp_path / "host", tmp_path / "tree"
    for folder in (host, tree / "bin", tree / "share"):
        folder.mkdir(parents=True)
    for name, host_content, packaged_content in (
        ("make", "same", "same"),
        ("cc", "one", "two"),
        ("ld", "short", "longer"),
    ):
        (host / name).write_text(host_content)
        (tree / "bin" / name).write_text(packaged_content)
    (tree / "share/make").write_text("same")
    files = {
        name: hash_file(tree / name) for name in ("bin/make", "bin/cc", "bin/ld", "share/make")
    }
    monkeypatch.setattr(host_files, "HOST_DIRECTORIES", (str(host),))
    monkeypatch.setattr(owners, "run_query", lambda _argv: [])  # no package manager
    assert [
        (component.name, component.detected_by)
        for component in host_files.find_copied_components(tree, files)
    ] == [(f"{host}/make", ("copied from the host",))]


def test_debian_owner_gets_a_standard_package_url(monkeypatch: pytest.MonkeyPatch) -> None:
    """dpkg may list a library under /lib instead of /usr/lib, and with several owners."""
    dpkg_output = {
        "--search": [
            "zlib1g:amd64, other: /lib/x86_64-linux-gnu/libz.so.1",
            "diversion by dash from: /bin/sh",
        ],
        "--show": ["zlib1g\t1:1.2.13.dfsg-1\tamd64\tzlib"],
    }
    monkeypatch.setattr(owners, "run_query", lambda argv: dpkg_output.get([*argv][1], []))
    (component,) = host_files.iter_owner_components(
        ["/usr/lib/x86_64-linux-gnu/libz.so.1"], {"ID": "debian", "VERSION_ID": "12"}
    )
    assert (
        component.purl
        == "pkg:deb/debian/zlib1g@1:1.2.13.dfsg-1?arch=amd64&distro=debian-12&upstream=zlib"
    )
    parsed = parse_purl(component.purl)
    assert parsed is not None
    assert (parsed.ecosystem, parsed.name, parsed.distribution_release) == (
        "Debian",
        "zlib",
        "12",
    )


def test_rpm_epoch_is_a_separate_purl_qualifier(monkeypatch: pytest.MonkeyPatch) -> None:
    row = "openssl-libs\t1:3.0.7-24.el9\tx86_64\topenssl-3.0.7-24.el9.src.rpm"
    monkeypatch.setattr(
        owners, "run_query", lambda argv: [row] if next(iter(argv)) == "rpm" else []
    )
    (component,) = host_files.iter_owner_components(
        ["/usr/lib64/libssl.so.3"], {"ID": "rocky", "VERSION_ID": "9.3"}
    )
    source = "openssl-3.0.7-24.el9.src.rpm"
    assert component.purl == (
        "pkg:rpm/rocky/openssl-libs@3.0.7-24.el9?arch=x86_64&distro=rocky-9.3&epoch=1&upstream="
        f"{source}"
    )
    parsed = parse_purl(component.purl)
    assert parsed is not None
    assert (parsed.names, parsed.version, parsed.distribution_release) == (
        {"openssl", "openssl-libs"},
        "1:3.0.7-24.el9",
        "9.3",
    )


@pytest.mark.skipif(shutil.which("dpkg-query") is None, reason="this host has no dpkg")
def test_owner_is_found_with_real_dpkg(tmp_path: Path) -> None:
    (tmp_path / "bin").mkdir()
    shutil.copy("/usr/bin/dpkg-query", tmp_path / "bin")
    (component,) = host_files.find_copied_components(
        tmp_path, {"bin/dpkg-query": hash_file(tmp_path / "bin/dpkg-query")}
    )
    assert component.name.endswith("/dpkg")
