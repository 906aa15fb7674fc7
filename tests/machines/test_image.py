"""An arm64 image runs in an arm64 guest. Everything is built outside the guest, which is slow."""

import os
import shutil
from pathlib import Path

import pytest

from builder.runtimes.packaged_python.c_library import use_c17_parsers
from hart.target import Target
from steadlib.errors import NotFoundError
from tests.support.builder.conda_mirror import Mirror
from tests.support.builder.workshop import Workshop
from tests.support.machines.applications import fetch
from tests.support.machines.guest import DEADLINE_S, Guest
from tests.support.machines.host_setup import SET_UP_HOST, STEAD
from tests.support.machines.image import Platform, download_programs
from tests.support.packages.oci_archive import Layout, file, make_layer
from tests.support.waiting import until

# The time limit excludes the fixtures, which may first have to compile a release.
pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400, func_only=True)]
URL = "http://127.0.0.1:8000"
TARGET = Target.AARCH64_LINUX
PLAN = """
[package]
name = "web"
version = "{version}"
[exports]
port = "port"
[service]
overlap = true
[image]
archive = "image.tar"
"""
CONFIG = {"Cmd": ["/busybox", "httpd", "-f", "-h", "/www"], "ExposedPorts": {"80/tcp": {}}}


def build_versions(workshop: Workshop, busybox: bytes, environ: dict[str, str]) -> None:
    for version in ("1", "2"):
        plan_dir = workshop.plan(PLAN.format(version=version), default_dot_toml="port = 8000")
        files = (file("busybox", busybox, mode=0o755), file("www/index.html", version.encode()))
        layout = Layout()
        image = layout.add_image([make_layer(*files)], CONFIG, platform="linux/arm64")
        layout.write(plan_dir / "image.tar", image)
        workshop.build(plan_dir, target=TARGET, environ=environ)


@pytest.fixture
def workshop(platform: Platform, tmp_path: Path) -> Workshop:
    """Build two versions of an image that responds with its version."""
    programs = download_programs(Platform(14, platform.architecture), "busybox-static", "runc")
    workshop, busybox = Workshop(tmp_path / "workshop"), (programs / "bin/busybox").read_bytes()
    try:
        build_versions(workshop, busybox, dict(os.environ))
    except NotFoundError as error:  # A partial mirror of conda-forge can lack runc for arm64.
        print(f"using Debian's runc: {error}")
        runc = use_c17_parsers((programs / "sbin/runc").read_bytes())
        with Mirror() as mirror:
            mirror.add("runc", "1.4", files={"bin/runc": runc}, subdir="linux-aarch64")
            build_versions(workshop, busybox, os.environ | mirror.environ)
    return workshop


@pytest.mark.parametrize("platform", [Platform(12, "aarch64")], ids=str, indirect=True)
def test_an_arm64_image_serves_and_survives_an_update(
    workshop: Workshop, guest: Guest, archive: Path
) -> None:
    """Debian 12's glibc is older than the one for which Debian has built this pasta."""
    cache = guest.directory / "hab/cache"
    shutil.copytree(workshop.root.artifacts, cache / "artifacts")
    shutil.copytree(workshop.keys.path, cache / "keys")
    guest.preinstall(archive)
    guest.boot()
    guest.run(f"{STEAD} pkg install /hab/cache/artifacts/*.hart\n{SET_UP_HOST}")
    guest.run(f"{STEAD} svc load acme/web/1 --wait 120")
    assert fetch(URL) == 1
    guest.run(f"{STEAD} svc load acme/web/2 --force --wait 120")
    until("the update serves", lambda: fetch(URL) == 2, within_s=DEADLINE_S, retry_on=())
    assert guest.list_oom_kills() == []
