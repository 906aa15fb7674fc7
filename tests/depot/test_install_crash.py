"""Tests that `stead pkg install` is safe against SIGKILL and uses bounded memory."""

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
from tests.support.depot.simulator import (
    TARGET,
    Simulator,
    create_trusted_keys,
    ident,
    key_of,
    make_package,
)
from tests.support.packages.uncompressed import StoredXz
from tests.support.waiting import DEADLINE_S, until

APP, LIB = ident("acme/app"), ident("acme/lib")
SEED = 20261123
MEMORY_MAX = 120_000_000  # The limit on resident memory in bytes, for any package size.
PEAK_MEMORY_SCRIPT = """
import sys, stead
try:
    stead.main(sys.argv[1:])
finally:
    peak = next(line for line in open("/proc/self/status") if line.startswith("VmHWM"))
    print(int(peak.split()[1]) * 1024, file=open({report!r}, "w"))
"""


@pytest.fixture
def simulator() -> Iterator[Simulator]:
    with Simulator() as server:
        yield server


def build_env(root: Path, simulator: Simulator) -> dict[str, str]:
    clean_env = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    return clean_env | {"STEAD_ROOT": str(root), "STEAD_DEPOT_URL": simulator.url}


def generate_files(name: str, size: int) -> dict[str, bytes]:
    """Generate deterministic contents for 150 small files and one large file."""
    rng = random.Random(f"{SEED} {name}")
    return {f"share/{number:03}": rng.randbytes(200) for number in range(150)} | {
        "lib/big": rng.randbytes(size)
    }


def check_store(root: Path, expected: dict[str, dict[str, bytes]]) -> set[str]:
    """Assert that all installed releases are complete and have their dependencies.

    Return their idents. Staging directories are ignored.
    """
    tree = InstalledTree(Root(root))
    releases = {
        "/".join(path.parts[-4:]): path
        for path in root.glob("pkgs/*/*/*/*")
        if not path.name.startswith(".")
    }
    visible = {str(package.ident): package for package in tree.list()}
    assert set(visible) == set(releases), "an installed release is unreadable"
    for name, package in visible.items():
        for file, data in expected[name].items():
            assert (package.path / file).read_bytes() == data, f"{name}: {file} is incomplete"
        for dependency in package.metadata.tdeps:
            assert str(dependency) in visible, f"{name} is installed without {dependency}"
    return set(visible)


def check_cache(root: Path, checksums: dict[str, str]) -> None:
    """Assert that every `.hart` file in the cache has the expected checksum."""
    for path in (root / "cache/artifacts").glob("*.hart"):
        assert hashlib.sha256(path.read_bytes()).hexdigest() == checksums[path.name]


def build_large_artifact(directory: Path, size: int) -> tuple[bytes, Path]:
    """Build acme/app with one random file, and return that file's SHA-256 and the artifact path."""
    rng, digest = random.Random(SEED), hashlib.sha256()
    with (directory / "data").open("wb") as out:
        for offset in range(0, size, COPY_CHUNK_SIZE):
            block = rng.randbytes(min(COPY_CHUNK_SIZE, size - offset))
            digest.update(block)
            out.write(block)
    prefix = f"hab/pkgs/{APP}"
    with tarfile.open(directory / "tar", "w", format=tarfile.GNU_FORMAT) as tar:
        for name, content in render(
            Metadata(ident=APP, target=host_target(), relocatable=True)
        ).items():
            member = tarfile.TarInfo(f"{prefix}/{name}")
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
        tar.add(directory / "data", f"{prefix}/data")
    with (directory / "tar").open("rb") as source, (directory / "payload").open("wb") as out:
        xz = StoredXz(out)
        while block := source.read(COPY_CHUNK_SIZE):
            xz.write(block)
        xz.finish()
    sign_payload(directory / "payload", directory / "big.hart", key_of("acme"))
    return digest.digest(), directory / "big.hart"


def list_stages(root: Path) -> list[Callable[[], bool]]:
    """Return a predicate for each observable stage of an installation, in order.

    A predicate stays true once its stage is reached, so polling cannot miss it.
    """
    cache = root / "cache/artifacts"
    lib, app = root / "pkgs" / str(LIB), root / "pkgs" / str(APP)

    def is_staged(release: Path, files: int) -> bool:
        try:
            file_counts = [
                sum(1 for _ in staging_dir.rglob("*"))
                for staging_dir in release.parent.glob(".hab-pkg-install-*")
            ]
        except FileNotFoundError:  # The staging directory was renamed during the scan.
            file_counts = []
        return release.exists() or any(count >= files for count in file_counts)

    return [
        # The stages are the start, then the partial and complete download of each package, then the
        # unpacking of each package. A `.part` file disappears, so its predicate also accepts the
        # next stage.
        lambda: True,
        lambda: any(cache.glob(f".{APP.archive_name(TARGET)}.part")) or list_stages(root)[2](),
        (cache / APP.archive_name(TARGET)).exists,
        lambda: any(cache.glob(f".{LIB.archive_name(TARGET)}.part")) or list_stages(root)[4](),
        (cache / LIB.archive_name(TARGET)).exists,
        lambda: is_staged(lib, 1),
        lambda: is_staged(lib, 100),
        lib.exists,
        lambda: is_staged(app, 1),
        lambda: is_staged(app, 100),
        app.exists,
    ]


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_killed_install_leaves_only_complete_packages(tmp_path: Path, simulator: Simulator) -> None:
    """The installer is killed twice at each stage, and the next run must recover."""
    expected = {
        str(LIB): generate_files("lib", 3_000_000),
        str(APP): generate_files("app", 3_000_000),
    }
    paths = [
        make_package(tmp_path / "made", "acme/lib", files=expected[str(LIB)]),
        make_package(tmp_path / "made", "acme/app", needs=(LIB,), files=expected[str(APP)]),
    ]
    for path in paths:
        simulator.add(path)
    checksums = {path.name: hashlib.sha256(path.read_bytes()).hexdigest() for path in paths}
    log_path = tmp_path / "said"

    def start(root: Path) -> forked.Forked:
        with log_path.open("wb") as log:
            return forked.start(
                ["pkg", "install", "acme/app"], build_env(root, simulator), log.fileno()
            )

    def kill_when(root: Path, stage: Callable[[], bool]) -> None:
        child = start(root)
        until(
            "the installation reaches the stage or exits",
            lambda: stage() or child.poll() is not None,
            retry_on=(),
            interval_s=0.002,
        )
        time.sleep(rng.choice((0.0, rng.uniform(0.0, 0.6))))
        child.kill()
        child.wait()

    rng = random.Random(SEED)
    outcomes: set[frozenset[str]] = set()
    root = tmp_path / "root-0"
    create_trusted_keys(root / "cache/keys", "acme")
    kills = 2 * len(list_stages(root))
    for number in range(1, kills + 1):
        stages = list_stages(root)
        kill_when(root, stages[number % len(stages)])
        installed = check_store(root, expected)
        check_cache(root, checksums)
        outcomes.add(frozenset(installed))
        # After every second kill, or once both packages are installed, finish the installation and
        # start over. Otherwise the next kill interrupts a recovery.
        if number % 2 == 0 or len(installed) == 2:
            assert start(root).wait(DEADLINE_S) == 0, log_path.read_text()
            assert check_store(root, expected) == {str(LIB), str(APP)}
            assert not list(root.glob("pkgs/*/*/*/.hab-pkg-install-*")), (
                "a staging directory was not cleaned up"
            )
            assert not list((root / "cache/artifacts").glob(".*")), (
                "a partial download was left behind"
            )
            shutil.rmtree(root)
            root = tmp_path / f"root-{number}"
            create_trusted_keys(root / "cache/keys", "acme")
    # Some kills must have left nothing installed, and some only the dependency.
    assert {frozenset(), frozenset({str(LIB)})} <= outcomes, (
        f"kills came too late to matter: {outcomes}"
    )


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_installing_a_large_package_takes_little_memory(
    tmp_path: Path, simulator: Simulator
) -> None:
    """The package is as large as the memory limit, so every step must stream it."""
    digest, path = build_large_artifact(tmp_path, MEMORY_MAX)
    simulator.add_bytes(path.read_bytes(), APP, ())
    root, report = tmp_path / "root", tmp_path / "peak"
    create_trusted_keys(root / "cache/keys", "acme")
    result = subprocess.run(
        [
            sys.executable,
            "-c",
            PEAK_MEMORY_SCRIPT.format(report=str(report)),
            "pkg",
            "install",
            "acme/app",
        ],
        env=build_env(root, simulator),
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    with (root / "pkgs" / str(APP) / "data").open("rb") as file:
        assert hashlib.file_digest(file, "sha256").digest() == digest
    assert int(report.read_text()) < MEMORY_MAX
