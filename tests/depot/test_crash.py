"""`stead pkg install` in its own process: killed at any moment, and measured."""

import hashlib
import io
import os
import random
import shutil
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hart.artifact import sign_payload
from hart.installed.tree import InstalledTree
from hart.metafiles import Metadata, render
from hart.root import Root
from hart.target import host_target
from steadlib.limits import COPY_CHUNK_SIZE
from tests.support import forked
from tests.support.depot.simulator import TARGET, Simulator, ident, key_of, make_package, trusting
from tests.support.packages.uncompressed import StoredXz
from tests.support.waiting import DEADLINE_S, until

APP, LIB = ident("acme/app"), ident("acme/lib")
SEED = 20261123
MEMORY_MAX = 120_000_000  # bytes of resident memory, whatever the package's size
MEASURED = """
import sys, stead
try:
    stead.main(sys.argv[1:])
finally:
    peak = next(line for line in open("/proc/self/status") if line.startswith("VmHWM"))
    print(int(peak.split()[1]) * 1024, file=open({report!r}, "w"))
"""


@pytest.fixture
def simulator() -> Iterator[Simulator]:
    with Simulator() as made:
        yield made


def environment(root: Path, simulator: Simulator) -> dict[str, str]:
    kept = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    return kept | {"STEAD_ROOT": str(root), "STEAD_DEPOT_URL": simulator.url}


def contents(name: str, size: int) -> dict[str, bytes]:
    """Many small files and one that takes a while; the same in every run."""
    chance = random.Random(f"{SEED} {name}")
    return {f"share/{number:03}": chance.randbytes(200) for number in range(150)} | {
        "lib/big": chance.randbytes(size)
    }


def check_store(root: Path, expected: dict[str, dict[str, bytes]]) -> set[str]:
    """Every release is whole, with all that it needs; returns their idents. What is no release is
    not asked about.
    """
    tree = InstalledTree(Root(root))
    releases = {
        "/".join(path.parts[-4:]): path
        for path in root.glob("pkgs/*/*/*/*")
        if not path.name.startswith(".")
    }
    visible = {str(package.ident): package for package in tree.list()}
    assert set(visible) == set(releases), "a release is there that the tree cannot read"
    for name, package in visible.items():
        for file, data in expected[name].items():
            assert (package.path / file).read_bytes() == data, f"{name}: {file} is not whole"
        for need in package.metadata.tdeps:
            assert str(need) in visible, f"{name} is there without {need}"
    return set(visible)


def check_cache(root: Path, checksums: dict[str, str]) -> None:
    """What has an artifact's name is that artifact."""
    for path in (root / "cache/artifacts").glob("*.hart"):
        assert hashlib.sha256(path.read_bytes()).hexdigest() == checksums[path.name]


def large_artifact(directory: Path, size: int) -> tuple[bytes, Path]:
    """acme/app with one file `data` of so many random bytes: its sha256, and the artifact."""
    chance, digest = random.Random(SEED), hashlib.sha256()
    with (directory / "data").open("wb") as out:
        for at in range(0, size, COPY_CHUNK_SIZE):
            block = chance.randbytes(min(COPY_CHUNK_SIZE, size - at))
            digest.update(block)
            out.write(block)
    top = f"hab/pkgs/{APP}"
    with tarfile.open(directory / "tar", "w", format=tarfile.GNU_FORMAT) as tar:
        for name, content in render(
            Metadata(ident=APP, target=host_target(), relocatable=True)
        ).items():
            member = tarfile.TarInfo(f"{top}/{name}")
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
        tar.add(directory / "data", f"{top}/data")
    with (directory / "tar").open("rb") as source, (directory / "payload").open("wb") as out:
        xz = StoredXz(out)
        while block := source.read(COPY_CHUNK_SIZE):
            xz.write(block)
        xz.finish()
    sign_payload(directory / "payload", directory / "big.hart", key_of("acme"))
    return digest.digest(), directory / "big.hart"


def stages(root: Path) -> list[Callable[[], bool]]:
    """What can be seen of an install from outside, in order. Once true, each stays true, so none is
    missed by looking late.
    """
    cache = root / "cache/artifacts"
    lib, app = root / "pkgs" / str(LIB), root / "pkgs" / str(APP)

    def staged(release: Path, files: int) -> bool:
        try:
            inside = [
                sum(1 for _ in each.rglob("*"))
                for each in release.parent.glob(".hab-pkg-install-*")
            ]
        except FileNotFoundError:  # it was renamed while we looked
            inside = []
        return release.exists() or any(count >= files for count in inside)

    return [
        lambda: True,
        lambda: any(cache.glob(f".{APP.archive_name(TARGET)}.part")) or stages(root)[2](),
        (cache / APP.archive_name(TARGET)).exists,
        lambda: any(cache.glob(f".{LIB.archive_name(TARGET)}.part")) or stages(root)[4](),
        (cache / LIB.archive_name(TARGET)).exists,
        lambda: staged(lib, 1),
        lambda: staged(lib, 100),
        lib.exists,
        lambda: staged(app, 1),
        lambda: staged(app, 100),
        app.exists,
    ]


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("kills", [11, 50])
def test_an_install_that_is_killed_leaves_whole_packages_only(
    tmp_path: Path, simulator: Simulator, kills: int
) -> None:
    """Kill -9 at so many moments; a package is absent or complete, and never without what it needs.
    Each next run goes on from there.
    """
    expected = {str(LIB): contents("lib", 3_000_000), str(APP): contents("app", 3_000_000)}
    paths = [
        make_package(tmp_path / "made", "acme/lib", files=expected[str(LIB)]),
        make_package(tmp_path / "made", "acme/app", needs=(LIB,), files=expected[str(APP)]),
    ]
    for path in paths:
        simulator.add(path)
    checksums = {path.name: hashlib.sha256(path.read_bytes()).hexdigest() for path in paths}
    said = tmp_path / "said"

    def start(root: Path) -> forked.Forked:
        with said.open("wb") as log:
            return forked.start(
                ["pkg", "install", "acme/app"], environment(root, simulator), log.fileno()
            )

    def kill_when(root: Path, stage: Callable[[], bool]) -> None:
        child = start(root)
        until(
            "the installation reaches the stage or exits",
            lambda: stage() or child.poll() is not None,
            retry_on=(),
            interval_s=0.002,
        )
        time.sleep(chance.choice((0.0, chance.uniform(0.0, 0.6))))
        child.kill()
        child.wait()

    chance = random.Random(SEED)
    seen: set[frozenset[str]] = set()
    root = tmp_path / "root-0"
    trusting(root / "cache/keys", "acme")
    for number in range(1, kills + 1):
        places = stages(root)
        kill_when(root, places[number % len(places)])
        found = check_store(root, expected)
        check_cache(root, checksums)
        seen.add(frozenset(found))
        if number % 2 == 0 or len(found) == 2:
            assert start(root).wait(DEADLINE_S) == 0, said.read_text()
            assert check_store(root, expected) == {str(LIB), str(APP)}
            assert not list(root.glob("pkgs/*/*/*/.hab-pkg-install-*")), (
                "what a killed install left was not swept"
            )
            assert not list((root / "cache/artifacts").glob(".*")), "a part was left behind"
            shutil.rmtree(root)
            root = tmp_path / f"root-{number}"
            trusting(root / "cache/keys", "acme")
    assert {frozenset(), frozenset({str(LIB)})} <= seen, f"kills came too late to matter: {seen}"


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_installing_a_large_package_takes_little_memory(
    tmp_path: Path, simulator: Simulator
) -> None:
    """A file as large as the limit goes through download, verification and unpacking in constant
    memory.
    """
    digest, path = large_artifact(tmp_path, MEMORY_MAX)
    simulator.add_file(path, APP)
    root, report = tmp_path / "root", tmp_path / "peak"
    trusting(root / "cache/keys", "acme")
    done = subprocess.run(
        [sys.executable, "-c", MEASURED.format(report=str(report)), "pkg", "install", "acme/app"],
        env=environment(root, simulator),
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    with (root / "pkgs" / str(APP) / "data").open("rb") as file:
        assert hashlib.file_digest(file, "sha256").digest() == digest
    assert int(report.read_text()) < MEMORY_MAX
