"""Tests for exporting a service as a tar archive and as Debian packages."""

from __future__ import annotations

import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from builder.cli.export import deb, tar
from hart.ident import Ident
from steadlib.linux.needrestart import NEEDRESTART_CONFIG, NEEDRESTART_PATH
from tests.support.builder.exports import create_export_workshop, export


def test_a_tar_archive_has_the_packages_and_links_to_their_programs(tmp_path: Path) -> None:
    workshop = create_export_workshop(tmp_path)
    export(tar, workshop, tmp_path / "web.tar.gz")
    with tarfile.open(tmp_path / "web.tar.gz") as archive:
        stead = archive.getmember("hab/bin/stead")
        assert archive.getmember(stead.linkname.lstrip("/")).mode == 0o755
        assert (
            archive.extractfile("hab/pkgs/acme/web/1.0.0/20260102030405/site/index.html").read()
            == b"hello\n"
        )  # type: ignore[union-attr]
    # Files added after installation are not exported, and --no-hab-sup omits Stead itself.
    site = workshop.root.package(Ident("acme", "web", "1.0.0", "20260102030405")) / "site"
    (site / "orders.db").write_text("the data of a service that ran here")
    export(tar, workshop, tmp_path / "alone.tar.gz", "--no-hab-sup")
    with tarfile.open(tmp_path / "alone.tar.gz") as archive:
        assert not [name for name in archive.getnames() if "stead" in name or "orders" in name]


def test_export_uses_the_most_recently_built_release(tmp_path: Path) -> None:
    """Like `stead pkg install`, the export prefers that release to an older installed one."""
    workshop = create_export_workshop(tmp_path)
    workshop.build(tmp_path / "web", release="20260103030405")
    assert (
        export(tar, workshop, tmp_path / "web.tar.gz", "--no-hab-sup")["package"]
        == "acme/web/1.0.0/20260103030405"
    )


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("dpkg-deb") is None, reason="needs dpkg")
def test_debian_packages_install_a_service_with_its_configuration(tmp_path: Path) -> None:
    workshop = create_export_workshop(tmp_path)
    files = [Path(file) for file in export(deb, workshop, tmp_path / "deb")["files"]]
    # Two packages hold the releases' files. The other two set up the supervisor and the service.
    assert [file.name.split("_")[0] for file in files] == [
        "acme-stead-0.1.0-20260102030405",
        "acme-web-1.0.0-20260102030405",
        "stead",
        "acme-web",
    ]
    # The export is reproducible.
    before = [file.read_bytes() for file in files]
    export(deb, workshop, tmp_path / "deb")
    assert [file.read_bytes() for file in files] == before
    # Unpack the packages to check their configuration files, systemd unit and dependencies.
    (tmp_path / "control").mkdir()
    for file in files:
        subprocess.run(["dpkg-deb", "--extract", file, tmp_path / "host"], check=True)
        subprocess.run(
            ["dpkg-deb", "--control", file, tmp_path / "control" / file.name], check=True
        )
    assert (tmp_path / "host/etc/stead/web.toml").read_text().endswith("# port = 8080\n")
    assert (
        tmp_path / "control" / files[-1].name / "conffiles"
    ).read_text() == "/etc/stead/web.toml\n"
    assert (tmp_path / f"host{NEEDRESTART_PATH}").read_text() == NEEDRESTART_CONFIG
    assert NEEDRESTART_PATH in (tmp_path / "control" / files[-2].name / "conffiles").read_text()
    unit = (tmp_path / "host/lib/systemd/system/stead.service").read_text()
    assert unit == "Environment=STEAD_ROOT=/hab\nEnvironmentFile=-/etc/default/stead\n"
    fields = subprocess.run(
        ["dpkg-deb", "--field", files[-1], "Depends"], capture_output=True, text=True, check=True
    ).stdout
    assert fields == "acme-web-1.0.0-20260102030405, stead, adduser\n"
