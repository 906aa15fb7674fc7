"""Without a release, `stead up` builds each part of the bundle when a host first needs it."""

import sys
from pathlib import Path

import pytest

from stead.bundle.release_number import find_own_release
from tests.support import release_builds
from tests.support.lab.build_host import seed_build_cache
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.paths import PROJECT
from tests.support.released.releases import STEAD, code_of, python_for

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1800)]

MACOS = (sys.executable, "-P", str(PROJECT / "tests/support/macos.py"))


def forget_release(laptop: Laptop) -> Laptop:
    """Give a laptop the downloads and the compiler cache of the other tests, but no bundle."""
    del laptop.env["STEAD_RELEASE"]
    laptop.env["XDG_CACHE_HOME"] = laptop.env["XDG_DATA_HOME"] = str(laptop.home / "cache")
    (shared := release_builds.COMPILER_CACHE / "stead/build").mkdir(parents=True, exist_ok=True)
    (laptop.home / "cache/stead").mkdir(parents=True)
    (laptop.home / "cache/stead/build").symlink_to(shared)
    return laptop


def list_built(laptop: Laptop) -> set[str]:
    return {path.parent.name for path in laptop.home.glob("cache/stead/bundles/*/*/sha256")}


def test_a_project_grows_from_a_mac_and_from_a_colleagues_laptop(
    hosts: Lab, tmp_path: Path
) -> None:
    first, second = hosts.boot(2, with_disk=True)
    seed_build_cache(hosts, first)
    hosts.point("greeter.test", first)
    ann = forget_release(Laptop(hosts, tmp_path, tmp_path / "ann").create("greeter"))
    ann.stead("up", f"--host={first}", program=MACOS)
    assert list_built(ann) == {"base"}
    assert hosts.run(first, "ls /hab/pkgs/stead").stdout.split() == ["backup", "stead"]
    ann.stead("backup", program=MACOS)

    ann.commit()
    bob = forget_release(ann.clone("bob"))
    older_stead = (python_for(code_of("89ebd8b4", tmp_path), tmp_path / "python"), *STEAD)
    refusal = bob.stead("up", "--domain=greeter.test", "--yes", program=older_stead, code=11)
    assert "upgrade Stead on this machine" in refusal
    bob.stead("up", "--domain=greeter.test", "--yes")
    assert list_built(bob) == {"web-server"}
    page = hosts.get(first, "greeter.test")
    assert not page.startswith("curl:")

    bob.commit()
    ann.git("pull", "--quiet", str(bob.folder))
    ann.stead("host", "add", second, "--yes", program=MACOS)
    assert list_built(ann) == {"base", "web-server", "private-network"}
    assert hosts.get(second, "greeter.test").split()[0] == page.split()[0]
    ann.stead("status", program=MACOS)


def test_an_upgrade_replaces_the_programs_that_the_hosts_run(hosts: Lab, tmp_path: Path) -> None:
    release = release_builds.build_released("89ebd8b4")
    ann = Laptop(hosts, release, tmp_path / "ann").create("greeter")
    logins = hosts.boot(2)
    hosts.point("greeter.test", *logins)
    ann.stead("up", *naming(logins), "--domain=greeter.test")
    forget_release(ann).stead("up", "--yes")
    for host in logins:
        running = hosts.run(host, "readlink /proc/[0-9]*/exe").stdout
        for name in ("web-server", "private-network"):
            assert f"/{find_own_release()}/bin/{name}" in running
    ann.stead("backup")
