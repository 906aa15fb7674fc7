"""Images for arm64 get Debian's pasta, because conda-forge builds it only for x86-64."""

import hashlib
from pathlib import Path

import pytest
from msgspec.structs import replace

from builder.cli.plan_pin import plan_pin
from builder.conda.lock import read_lock
from builder.runtimes.packaged_python.c_library import find_required_glibc
from builder.source import pinned_deb
from builder.steps import pasta
from hart.installed.tree import InstalledTree
from hart.target import Target
from steadlib.errors import UnavailableError
from tests.support.builder.conda_mirror import Mirror
from tests.support.packages.oci_archive import Layout, file, make_layer

pytestmark = pytest.mark.slow
PLAN = '[package]\nname = "web"\nversion = "1"\n[image]\narchive = "image.tar"\n'


@pytest.fixture
def mirror():
    with Mirror() as mirror:
        mirror.add("passt", "1", subdir="linux-64")
        for subdir in ("linux-64", "linux-aarch64"):
            mirror.add("runc", "1.4.0", subdir=subdir)
        yield mirror


@pytest.mark.network
def test_an_arm64_package_has_a_pasta_for_the_oldest_hosts(mirror, tmp_path) -> None:
    workshop, layout = mirror.create_workshop(tmp_path), Layout()
    plan_dir = workshop.plan(PLAN)
    image = layout.add_image([make_layer(file("a", b""))], {"Cmd": ["a"]}, platform="linux/arm64")
    layout.write(plan_dir / "image.tar", image)
    tree = InstalledTree(workshop.root)
    tree.target = Target.AARCH64_LINUX
    package = tree.install(workshop.build(plan_dir, target=tree.target).path, workshop.keys.public)
    assert find_required_glibc(package.path) == ((2, 34), package.path / "bin/pasta")
    assert [Path(path).name for path in package.metadata.path] == ["bin"]


def test_one_lock_serves_both_architectures(mirror, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(mirror.create_workshop(tmp_path).plan(PLAN))
    for name, value in (mirror.environ | {"STEAD_ROOT": str(tmp_path / "root")}).items():
        monkeypatch.setenv(name, value)
    plan_pin.main(["--target=aarch64-linux", "--target=x86_64-linux"], standalone_mode=False)
    assert {entry.target: entry.requires for entry in read_lock(Path("conda.lock"))} == {
        "aarch64-linux": ("conda:runc/1.4",),
        "x86_64-linux": ("conda:passt", "conda:runc/1.4"),
    }
    mirror.add("runc", "1.4.1", subdir="linux-aarch64")
    plan_pin.main(["--all"], standalone_mode=False)
    assert read_lock(Path("conda.lock"))[0].versions == {"runc": "1.4.1"}


def test_a_file_that_left_the_pool_comes_from_the_snapshot(mirror, tmp_path, monkeypatch) -> None:
    url = f"{mirror.environ['CONDA_CHANNEL_ALIAS']}/conda-forge"
    monkeypatch.setattr(pinned_deb, "list_debian_mirrors", lambda _: [f"{url}/"])
    monkeypatch.setattr(pinned_deb, "SNAPSHOT_ARCHIVE", url)
    deb = replace(pasta.PACKAGE, sha256=hashlib.sha256(b"pinned").hexdigest())
    mirror.files[deb.sha1] = b"another file"
    with pytest.raises(UnavailableError):
        pinned_deb.fetch_deb(deb, tmp_path)
    mirror.files[deb.sha1] = b"pinned"
    assert pinned_deb.fetch_deb(deb, tmp_path).read_bytes() == b"pinned"
