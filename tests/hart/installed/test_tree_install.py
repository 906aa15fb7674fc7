"""Tests for installing a package atomically, and only after it has been verified.

`InstalledTree` manages <root>/pkgs/ORIGIN/NAME/VERSION/RELEASE. Those four parts form a package's
ident, and `ident.family` matches all of its releases. An artifact is a signed package file, and
`trust` looks up the public key that verifies it. Metafiles such as IDENT hold a package's metadata.
An error's `next` is the hint for the user.
"""

from __future__ import annotations

import fcntl
import os
import random
import stat
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from hart.artifact import sign_bytes
from hart.ident import Ident
from hart.installed.staging import STAGED, Staging
from hart.installed.tree import InstalledPackage, InstalledTree, install_hooks_due
from hart.keys.format import KeyName
from hart.metafiles import Metadata
from hart.root import Root
from hart.target import Target, host_target
from steadlib.errors import (
    FormatError,
    NotFoundError,
    SteadError,
    TrustError,
)
from tests.support.errors import raises_error
from tests.support.packages import hostile_archives
from tests.support.packages.building import (
    EVIL_KEY,
    KEY,
    ident,
    list_entry_names,
    make_artifact,
    metadata,
    trust,
    write_tree,
)
from tests.support.packages.installed_tree import LIB, WEB, install, is_empty, tree

__all__ = ["tree"]  # Fixtures.


# --- Successful installs


def test_an_artifact_becomes_an_installed_package(tree: InstalledTree, tmp_path: Path) -> None:
    """Paths in the metadata are rewritten for this root, and every file passes verification."""
    meta = metadata(WEB, path=(f"/hab/pkgs/{WEB}/bin",), runtime_path=(f"/hab/pkgs/{WEB}/bin",))
    package = tree.install(make_artifact(tmp_path, meta), trust, expect=WEB.family)
    assert package.path == tmp_path / "root/pkgs/acme/web/1.0/20260102030405"
    assert package.metadata.path == (f"{package.path}/bin",)
    assert (package.path / "bin/run").read_bytes().startswith(b"#!/bin/sh")
    assert stat.S_IMODE(package.path.stat().st_mode) == 0o755
    assert tree.verify(package, trust) == []
    assert tree.list() == [package]
    assert list_entry_names(package.path.parent) == ["20260102030405"]


def test_installing_again_changes_nothing(tree: InstalledTree, tmp_path: Path) -> None:
    artifact = make_artifact(tmp_path, metadata(WEB))
    before = tree.install(artifact, trust).path.stat()
    assert tree.install(artifact, trust).path.stat() == before


@pytest.mark.parametrize(
    "is_restricted", [False, True], ids=["new", "restricted by an earlier version"]
)
def test_a_strict_umask_does_not_hide_packages(
    tree: InstalledTree, tmp_path: Path, *, is_restricted: bool
) -> None:
    """Service users must be able to enter every package directory, even on a hardened host."""
    artifact = make_artifact(tmp_path, metadata(WEB))
    parents = [tree.root.pkgs / part for part in (".", "acme", "acme/web", "acme/web/1.0")]
    if is_restricted:
        tree.install(artifact, trust)
        for directory in parents:
            directory.chmod(0o700)
    previous_umask = os.umask(0o077)
    try:
        package = tree.install(artifact, trust)
    finally:
        os.umask(previous_umask)
    assert {
        stat.S_IMODE(path.stat().st_mode) for path in (*parents, package.path, package.path / "bin")
    } == {0o755}


def test_removed_setuid_bits_are_reported(tree: InstalledTree, tmp_path: Path) -> None:
    """The warning tells the user why a program such as sudo does not work."""
    warnings: list[str] = []
    payload = hostile_archives.archive(
        hostile_archives.file(
            hostile_archives.RELEASE_DIR + "IDENT", str(hostile_archives.IDENT).encode()
        ),
        hostile_archives.file(hostile_archives.RELEASE_DIR + "TARGET", str(host_target()).encode()),
        hostile_archives.file(hostile_archives.RELEASE_DIR + "RELOCATABLE", b"yes"),
        hostile_archives.file(hostile_archives.RELEASE_DIR + "bin/sudo", mode=b"0004755\0"),
    )
    (tmp_path / "a.hart").write_bytes(sign_bytes(payload, KEY))
    tree.install(tmp_path / "a.hart", trust, report=warnings.append)
    assert warnings == [
        f"{hostile_archives.IDENT}: removed setuid, setgid and sticky bits from bin/sudo"
    ]


def test_a_changed_mode_is_reported(tree: InstalledTree, tmp_path: Path) -> None:
    """A file that only its owner could read becomes readable."""
    warnings: list[str] = []
    payload = hostile_archives.archive(
        hostile_archives.file(
            hostile_archives.RELEASE_DIR + "IDENT", str(hostile_archives.IDENT).encode()
        ),
        hostile_archives.file(hostile_archives.RELEASE_DIR + "TARGET", str(host_target()).encode()),
        hostile_archives.file(hostile_archives.RELEASE_DIR + "RELOCATABLE", b"yes"),
        hostile_archives.file(hostile_archives.RELEASE_DIR + "etc/secret", b"x", mode=b"0000600\0"),
    )
    (tmp_path / "a.hart").write_bytes(sign_bytes(payload, KEY))
    tree.install(tmp_path / "a.hart", trust, report=warnings.append)
    assert [line.partition("etc/secret ")[2] for line in warnings] == ["0600 → 0644"]


def test_install_hooks_are_due_until_they_have_succeeded(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """INSTALL_HOOK_STATUS holds the exit code."""
    web = install(tree, tmp_path, metadata(WEB), {"hooks/install": b"exit 0"})
    lib = install(tree, tmp_path, metadata(LIB))
    assert install_hooks_due(web)
    assert not install_hooks_due(lib)
    for status, due in (("1\n", True), ("0\n", False)):
        (web.path / "INSTALL_HOOK_STATUS").write_text(status)
        assert install_hooks_due(web) is due
    assert tree.verify(web, trust) == []


# --- Rejected artifacts


def test_a_flipped_byte_anywhere_is_refused_before_anything_is_written(
    tree: InstalledTree, tmp_path: Path
) -> None:
    artifact = make_artifact(tmp_path, metadata(WEB), {"f": b"1"})
    good = artifact.read_bytes()
    for offset in range(0, len(good), 7):
        artifact.write_bytes(good[:offset] + bytes([good[offset] ^ 0x20]) + good[offset + 1 :])
        with pytest.raises(SteadError):
            tree.install(artifact, trust)
    for cut in (0, 10, len(good) // 2, len(good) - 1):
        artifact.write_bytes(good[:cut])
        with pytest.raises(SteadError):
            tree.install(artifact, trust)
    assert not tree.root.path.exists()


@pytest.mark.slow
def test_a_payload_is_not_decompressed_before_it_is_verified(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """A decompression bomb with a bad signature raises TrustError, not LimitError."""
    artifact = tmp_path / "bomb.hart"
    signed = sign_bytes(b"something else", KEY)
    artifact.write_bytes(
        signed[: signed.index(b"\n\n") + 2]
        + hostile_archives.archive(
            hostile_archives.file(hostile_archives.RELEASE_DIR + "z", bytes(40 * 2**20))
        )
    )
    with pytest.raises(TrustError):
        tree.install(artifact, trust)


def test_a_key_of_another_origin_is_refused(tree: InstalledTree, tmp_path: Path) -> None:
    """The signature is valid and the key is known, but it belongs to another publisher."""
    artifact = make_artifact(tmp_path, metadata(WEB), key=EVIL_KEY)
    with raises_error("trust", reason="foreign_origin"):
        tree.install(artifact, trust)
    assert is_empty(tree)


def test_an_unknown_key_is_refused(tree: InstalledTree, tmp_path: Path) -> None:
    """The error of the key cache is passed on."""

    def without_keys(key: KeyName) -> object:
        raise NotFoundError(f"key {key}", "is not trusted")

    with raises_error("not_found", thing="key acme-20260102030405"):
        tree.install(make_artifact(tmp_path, metadata(WEB)), without_keys)  # type: ignore[arg-type]


def test_unexpected_package_is_refused(tree: InstalledTree, tmp_path: Path) -> None:
    """A depot must not be able to substitute another package, even from the same origin."""
    artifact = make_artifact(tmp_path, metadata(WEB))
    for wanted in (LIB.family, ident(version="2.0"), ident(release="20260102030406")):
        with raises_error("trust", reason="other_package"):
            tree.install(artifact, trust, expect=wanted)
    assert is_empty(tree)


def test_archive_with_files_of_another_release_is_refused(
    tree: InstalledTree, tmp_path: Path
) -> None:
    payload = hostile_archives.archive(
        hostile_archives.file(hostile_archives.RELEASE_DIR + "TARGET", str(host_target()).encode()),
        hostile_archives.file(hostile_archives.RELEASE_DIR + "RELOCATABLE", b"yes"),
        hostile_archives.file(
            hostile_archives.RELEASE_DIR + "IDENT", str(hostile_archives.IDENT).encode()
        ),
        hostile_archives.file("hab/pkgs/core/glibc/2/20200101000000/lib/libc.so", b"evil"),
    )
    (tmp_path / "a.hart").write_bytes(sign_bytes(payload, KEY))
    with raises_error("format", reason="outside_package"):
        tree.install(tmp_path / "a.hart", trust)
    assert is_empty(tree)


def test_package_for_another_platform_is_refused(tree: InstalledTree, tmp_path: Path) -> None:
    other = next(target for target in Target if target != host_target())
    with raises_error("usage", reason="other_target"):
        install(tree, tmp_path, metadata(WEB, target=other))


def test_non_relocatable_package_installs_only_under_its_build_root(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """Its files contain absolute paths under that root."""
    artifact = make_artifact(tmp_path, metadata(WEB, relocatable=False))
    with raises_error("usage", reason="other_root") as caught:
        tree.install(artifact, trust)
    assert "--root /hab" in caught.value.next
    built_for_root = make_artifact(
        tmp_path, metadata(LIB, relocatable=False, build_root=str(tree.root.path))
    )
    assert tree.install(built_for_root, trust).ident == LIB
    relocatable = make_artifact(
        tmp_path,
        metadata(ident("m"), build_root="/elsewhere", path=(f"/elsewhere/pkgs/{ident('m')}/bin",)),
    )
    package = tree.install(relocatable, trust)
    assert package.metadata.path == (f"{package.path}/bin",)
    assert tree.verify(package, trust) == []


def test_missing_dependencies_are_named(tree: InstalledTree, tmp_path: Path) -> None:
    """All missing dependencies are reported before anything is extracted."""
    dependencies = [LIB, ident("db")]
    artifact = make_artifact(tmp_path, metadata(WEB, dependencies))
    with raises_error("not_found", missing=[str(ident) for ident in dependencies]) as caught:
        tree.install(artifact, trust)
    assert caught.value.data["missing"] == [str(dependency) for dependency in dependencies]
    assert is_empty(tree)
    for dependency in dependencies:
        install(tree, tmp_path, metadata(dependency))
    assert [member.ident for member in tree.closure(tree.install(artifact, trust))] == [
        WEB,
        *dependencies,
    ]


@pytest.mark.parametrize("change", ["target", "root", "needs", "ident", "none"])
def test_archive_from_another_tool_gets_the_same_checks(
    tree: InstalledTree, tmp_path: Path, change: str
) -> None:
    """Its metafiles can be in any position, so they are checked after extraction.

    A rejected package is then deleted.
    """
    files = {
        "bin/run": "x",
        "IDENT": str(LIB if change == "ident" else WEB),
        "TARGET": str(
            next(target for target in Target if target != host_target())
            if change == "target"
            else host_target()
        ),
        "RELOCATABLE": "no" if change == "root" else "yes",
        "TDEPS": str(LIB) if change == "needs" else "",
    }
    payload = hostile_archives.archive(
        *[
            hostile_archives.file(hostile_archives.RELEASE_DIR + name, text.encode())
            for name, text in files.items()
        ]
    )
    (tmp_path / "a.hart").write_bytes(sign_bytes(payload, KEY))
    if change == "none":
        assert tree.install(tmp_path / "a.hart", trust).ident == WEB
        return
    messages = {
        "target": "is for",
        "root": "under the root /hab",
        "needs": "missing dependencies",
        "ident": "IDENT is",
    }
    with pytest.raises(SteadError, match=messages[change]):
        tree.install(tmp_path / "a.hart", trust)
    assert is_empty(tree)


def test_an_archive_without_a_release_is_refused(tree: InstalledTree, tmp_path: Path) -> None:
    """The cases are an empty archive, a macOS archive and an invalid ident."""
    for members in (
        [],
        [hostile_archives.file("opt/" + hostile_archives.RELEASE_DIR + "IDENT")],
        [hostile_archives.file("hab/pkgs/acme/web/../20260102030405/x")],
    ):
        (tmp_path / "a.hart").write_bytes(sign_bytes(hostile_archives.archive(*members), KEY))
        with pytest.raises(FormatError):
            tree.install(tmp_path / "a.hart", trust)
    assert is_empty(tree)


def test_same_release_for_another_platform_is_a_conflict(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """The existing release is complete, so it may be in use."""
    other = next(target for target in Target if target != host_target())
    release = tree.root.package(WEB)
    release.mkdir(parents=True)
    write_tree(release, {}, metadata(WEB, target=other))
    assert tree.list() == []
    assert tree.find(WEB) is None
    with raises_error("conflict", reason="other_target"):
        install(tree, tmp_path, metadata(WEB))


def test_non_regular_file_is_refused_without_blocking(tree: InstalledTree, tmp_path: Path) -> None:
    """Reading a FIFO would block forever."""
    os.mkfifo(tmp_path / "pipe.hart")
    for path, error in (
        (tmp_path / "pipe.hart", FormatError),
        (tmp_path, SteadError),
        (tmp_path / "nowhere.hart", NotFoundError),
    ):
        with pytest.raises(error):
            tree.install(path, trust)


def test_a_refused_install_leaves_no_empty_parents(tree: InstalledTree, tmp_path: Path) -> None:
    """The error occurs during extraction, after the parents have been created."""
    payload = hostile_archives.archive(
        hostile_archives.file(
            hostile_archives.RELEASE_DIR + "IDENT", b"acme/other/1/20260102030405"
        ),
        hostile_archives.file("hab/pkgs/x"),
    )
    (tmp_path / "x.hart").write_bytes(sign_bytes(payload, KEY))
    with raises_error("format", reason="outside_package"):
        tree.install(tmp_path / "x.hart", trust)
    assert list_entry_names(tree.root.pkgs) == []


# --- Races and locking


class TreeWithCallback(InstalledTree):
    """A tree in which a function runs between verification and extraction."""

    def __init__(self, root: Root, callback: Callable[[], object]) -> None:
        super().__init__(root)
        self.callback = callback

    def sweep_temporary(self) -> list[Path]:
        self.callback()
        return super().sweep_temporary()


def test_a_file_swapped_after_verification_is_not_the_one_that_is_unpacked(tmp_path: Path) -> None:
    """The path is opened once."""
    good = make_artifact(tmp_path / "good", metadata(WEB), {"f": b"good"})
    evil = make_artifact(tmp_path / "evil", metadata(WEB), {"f": b"evil"})
    tree = TreeWithCallback(Root(tmp_path / "root"), lambda: evil.replace(good))
    assert (tree.install(good, trust).path / "f").read_bytes() == b"good"


def test_a_file_rewritten_after_verification_is_refused(tmp_path: Path) -> None:
    """The bytes are hashed again while they are unpacked."""
    good = make_artifact(tmp_path / "good", metadata(WEB), {"f": os.urandom(50_000)})
    evil = make_artifact(tmp_path / "evil", metadata(WEB), {"f": os.urandom(50_000)}).read_bytes()

    def rewrite() -> None:
        with good.open("r+b") as out:
            out.write(evil)
            out.truncate()

    tree = TreeWithCallback(Root(tmp_path / "root"), rewrite)
    with raises_error("trust", reason="file_changed"):
        tree.install(good, trust)
    assert is_empty(tree)


def test_a_dependency_removed_while_unpacking_is_noticed(tmp_path: Path) -> None:
    """Dependencies are checked again under the lock that excludes uninstalls."""
    tree = InstalledTree(Root(tmp_path / "root"))
    install(tree, tmp_path, metadata(LIB))
    artifact = make_artifact(tmp_path, metadata(WEB, tdeps=[LIB]))

    class RacingTree(InstalledTree):
        def _commit_staging(
            self, staging: Staging, metadata: Metadata, *, reinstall: bool
        ) -> InstalledPackage:
            tree.uninstall(LIB)
            return super()._commit_staging(staging, metadata, reinstall=reinstall)

    with raises_error("not_found", missing=["acme/lib/1.0/20260102030405"]):
        RacingTree(tree.root).install(artifact, trust)
    assert is_empty(tree)


def test_install_and_uninstall_exclude_each_other(tree: InstalledTree, tmp_path: Path) -> None:
    """Install holds a shared lock from the check to the rename. Uninstall locks exclusively."""
    operations: list[str] = []

    def assert_lock_is_blocked(mode: int) -> None:
        with (tree.root.pkgs / ".lock").open("rb") as lock, pytest.raises(BlockingIOError):
            fcntl.flock(lock, mode | fcntl.LOCK_NB)

    class LockCheckingTree(InstalledTree):
        def _read_if_complete(self, ident: Ident) -> InstalledPackage | None:
            if self.root.package(ident).exists():
                assert_lock_is_blocked(fcntl.LOCK_EX)
                operations.append("install")
            return super()._read_if_complete(ident)

        def _remove(self, ident: Ident) -> None:
            assert_lock_is_blocked(fcntl.LOCK_SH)
            operations.append("uninstall")
            super()._remove(ident)

    watched = LockCheckingTree(tree.root)
    watched.install(make_artifact(tmp_path, metadata(WEB)), trust)
    watched.uninstall(WEB)
    assert operations == ["install", "uninstall"]


def test_concurrent_installs_of_one_package_all_succeed(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """One thread installs the package, and the others use its result."""
    artifact = make_artifact(
        tmp_path, metadata(WEB), {f"d{number}/f": os.urandom(100) for number in range(50)}
    )
    outcomes: list[object] = []

    def install_in_thread() -> None:
        try:
            outcomes.append(tree.install(artifact, trust).path)
        except Exception as error:  # noqa: BLE001  The assertion below reports it.
            outcomes.append(error)

    threads = [threading.Thread(target=install_in_thread) for _ in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert outcomes == [tree.root.package(WEB)] * 6
    assert tree.verify(tree.get(WEB), trust) == []
    assert list_entry_names(tree.root.package(WEB).parent) == [WEB.release]


def test_other_users_cannot_lock_the_tree(tree: InstalledTree, tmp_path: Path) -> None:
    """A user who can open the file could lock it for ever and block all installs."""
    install(tree, tmp_path, metadata(WEB))
    assert stat.S_IMODE((tree.root.pkgs / ".lock").stat().st_mode) == 0o600


# --- Interruptions and resource limits


def test_leftovers_of_killed_installs_are_swept_by_the_next_one(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """The cleanup includes staging directories of other packages."""
    leftover = tree.root.package(LIB).with_name(f".hab-pkg-install-{LIB.release}-{'a' * 12}.stead")
    (leftover / "bin").mkdir(parents=True)
    assert tree.list() == []
    install(tree, tmp_path, metadata(WEB))
    assert list_entry_names(tree.root.pkgs / "acme") == ["web"]


CHILD_PREAMBLE = """
import sys
from pathlib import Path
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.root import Root
from tests.support.packages.building import trust
tree = InstalledTree(Root(Path(sys.argv[1])))
"""


def make_child_command(script: str, *arguments: object) -> list[str]:
    return [sys.executable, "-c", CHILD_PREAMBLE + script, *map(str, arguments)]


@pytest.mark.slow
def test_full_disk_leaves_no_partial_install(tree: InstalledTree, tmp_path: Path) -> None:
    """RLIMIT_FSIZE simulates a full disk. A retry without the limit succeeds."""
    artifact = make_artifact(tmp_path, metadata(WEB), {"a": b"small", "large": os.urandom(500_000)})
    script = """
import resource
from steadlib.errors import StorageError
resource.setrlimit(resource.RLIMIT_FSIZE, (100_000, 100_000))
try:
    tree.install(Path(sys.argv[2]), trust)
except StorageError as error:
    print("refused:", error.cause)
"""
    result = subprocess.run(
        make_child_command(script, tree.root.path, artifact),
        check=True,
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert result.stdout == "refused: no space left: the file size limit is exceeded\n"
    assert is_empty(tree)
    assert tree.verify(tree.install(artifact, trust), trust) == []


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_kill_at_any_moment_leaves_a_package_absent_or_whole(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """Kill uninstalls and installs at random times. The next install removes the leftovers."""
    rng = random.Random(16)
    artifact = make_artifact(
        tmp_path,
        metadata(WEB),
        {f"d{number % 20}/f{number}": rng.randbytes(4000) for number in range(400)},
    )
    script = """
act = {"install": lambda: tree.install(Path(sys.argv[3]), trust), "uninstall": lambda: tree.uninstall(Ident.parse("acme/web"))}[sys.argv[2]]
print("ready", flush=True)
sys.stdin.readline()
act()
print("done", flush=True)
"""  # noqa: E501

    def run(operation: str, delay_s: float | None) -> tuple[bool, float]:
        """Run an operation and kill it after `delay_s`. Return (has finished, elapsed seconds)."""
        with subprocess.Popen(
            make_child_command(script, tree.root.path, operation, artifact),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as process:
            assert process.stdin is not None
            assert process.stdout is not None
            assert process.stdout.readline() == "ready\n"
            started = time.monotonic()
            process.stdin.write("go\n")
            process.stdin.flush()
            if delay_s is not None:
                time.sleep(delay_s)
                process.kill()
            has_finished = process.stdout.readline() == "done\n"
            return has_finished, time.monotonic() - started

    durations = {operation: run(operation, None)[1] for operation in ("install", "uninstall")}
    outcomes: set[tuple[str, bool]] = set()
    for operation in ["uninstall"] * 6 + ["install"] * 12:
        if operation == "uninstall" and not tree.find(WEB):
            tree.install(artifact, trust)
        elif operation == "install" and tree.find(WEB):
            tree.uninstall(WEB)
        has_finished, _ = run(operation, rng.uniform(0, durations[operation] * 1.1))
        packages = tree.list()
        for package in packages:
            assert tree.verify(package, trust) == []
        # A finished install leaves the package present, and a finished uninstall leaves it absent.
        assert not has_finished or bool(packages) == (operation == "install")
        outcomes.add((operation, has_finished))
    assert ("install", False) in outcomes  # At least one install was interrupted.
    if tree.find(WEB):
        tree.uninstall(WEB)
    tree.install(artifact, trust)
    assert list_entry_names(tree.root.package(WEB).parent) == [WEB.release]
    assert not [path for path in tree.root.path.rglob("*") if STAGED.fullmatch(path.name)]


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.long
def test_memory_stays_constant_for_a_large_package(tree: InstalledTree, tmp_path: Path) -> None:
    """Packing (on two CPUs), signing, verifying and installing each peak below 100 MB."""
    megabytes = 150  # Large enough to detect a full copy in memory.
    top = tmp_path / "tree"
    write_tree(top, {}, metadata(WEB), signed=False)
    with (top / "large").open("wb") as out:
        for number in range(megabytes):
            if number % 5 == 0:  # Repeat each block to compress like real programs.
                block = os.urandom(2**20)
            out.write(block)
    peak = """
def peak():
    return next(int(line.split()[1]) * 1024 for line in open("/proc/self/status") if line.startswith("VmHWM"))
"""  # noqa: E501
    steps = {
        "pack": """
import os
from hart.archive.pack import pack
os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:2])
with open(sys.argv[3], "wb") as out:
    pack(Path(sys.argv[2]), Ident.parse(sys.argv[4]), out, mtime=0)
""",
        "sign": """
from hart.artifact import sign_payload
from tests.support.packages.building import KEY
sign_payload(Path(sys.argv[3]), Path(sys.argv[5]), KEY)
""",
        "verify": (
            "from hart.artifact import verify\n"
            "with open(sys.argv[5], 'rb') as stream: verify(stream, trust, thing='x')"
        ),
        "install": "tree.install(Path(sys.argv[5]), trust)",
    }
    peaks = {}
    for name, step in steps.items():
        command = make_child_command(
            f"{peak}\n{step}\nprint(peak())",
            tree.root.path,
            top,
            tmp_path / "payload",
            WEB,
            tmp_path / "a.hart",
        )
        peaks[name] = int(
            subprocess.run(command, check=True, capture_output=True, text=True).stdout
        )
    assert max(peaks.values()) < 100_000_000, peaks
    assert (tree.get(WEB).path / "large").stat().st_size == megabytes * 2**20
