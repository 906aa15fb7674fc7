"""Build the bundle for one architecture, which is a tar archive that hosts unpack at `/`.

The bundle is built from the files of the running Stead and from pinned tools. No program of the
target architecture runs, so one machine, even a Mac, can build the bundles for all architectures.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import tomli_w
from msgspec import Struct

from builder.execution.builddir import remove
from builder.outputs.export.entries import Entry, normalize_entries, write_tar
from builder.outputs.export.layout import COMPRESSION_LEVEL, LayerWriter
from builder.outputs.export.packages import select_packages
from builder.outputs.export.tarball import iter_archive_entries
from builder.runtimes.included.provide import PLANS
from builder.runtimes.packaged_python.c_library import find_required_glibc
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.keys.format import generate_signing_pair, revision_at
from hart.root import Root
from hart.target import Target
from stead.bundle import go_toolchain, own_python, parts, tools
from stead.bundle.cache import lock_cache, mark_used
from stead.bundle.release_number import SOURCE_DIR
from steadlib.about import PACKAGE_DIRS
from steadlib.cli.console import say
from steadlib.cli.duration import describe_duration
from steadlib.cli.live_line import show_still_running
from steadlib.errors import BuildError, StorageError, UsageError
from steadlib.files import make_dirs, open_atomic
from steadlib.limits import GIB, MIB
from steadlib.version import VERSION

PLAN_DIR: Final = Path(__file__).with_name("plan")  # In a checkout, its files are symlinks.
INCLUDED_PACKAGES: Final = ("web-server", "backup", "private-network")
OLDEST_GLIBC: Final = (2, 34)  # This is the version of the oldest supported hosts.
FIRST_BUILD_BYTES: Final = 5 * GIB  # Most of this space is for Go's modules and compiler cache.
BUILD_BYTES: Final = GIB  # This suffices without Go, or once its caches are filled.
COMPLETE_MARKER: Final = "complete"  # This file means that a build has compiled the proxy.
BUILD_CACHES_MAX: Final = 2  # Users can alternate between two versions of Stead.
LOG_LINES: Final = 12  # This many lines show the end of a step's log and the builder's error.
DESCRIPTIONS: Final = {
    "stead": "packaging Stead and its libraries",
    "web-server": "compiling the reverse proxy",
    "backup": "packaging restic, for backups",
    "private-network": "compiling WireGuard, for the private network",
}
# These settings are meant for the user's own packages, Python and Go.
IGNORED_VARIABLES: Final = re.compile(
    r"STEAD_.*|HAB_.*|PYTHONHOME|GO(ROOT|FLAGS|WORK|EXPERIMENT)|PIP_(CONSTRAINT|REQUIRE_VIRTUALENV)"
)
INSTALL_STEP: Final = """
cp -R "$plan_dir/bin" "$plan_dir/share" "$out/"
chmod -R u=rwX,go=rX "$out"
"""


class BundleRequest(Struct, frozen=True, kw_only=True):
    """The description of a bundle to build.

    If `keys` is None, a new key signs the packages and its secret half is then deleted. Hosts get
    the public key from the bundle itself, so different machines need not share a key.
    """

    target: Target
    release: str
    keys: KeyCache | None = None
    packages: Sequence[str]
    part: str = parts.BASE  # Different parts can be built at the same time.
    allows_prebuilt: bool = False
    compresses_fast: bool = False

    @property
    def has_prebuilt_restic(self) -> bool:
        return self.allows_prebuilt and bool(tools.read_pins("restic", self.target))

    @property
    def needs_python(self) -> bool:
        return "stead" in self.packages

    @property
    def needs_go(self) -> bool:
        without_go = {"stead", "backup"} if self.has_prebuilt_restic else {"stead"}
        return not without_go.issuperset(self.packages)

    @property
    def file_name(self) -> str:
        return f"stead-{VERSION}-{self.target}.tar.gz"


def choose_target(architecture: str) -> Target:
    """Return the target for a value of `uname -m`, or raise UsageError if it has no bundle."""
    for target in Target:
        if target == f"{architecture}-linux" and tools.read_pins("python", target):
            return target
    raise UsageError(
        f"the architecture {architecture}", "is not supported", next="use x86_64 or aarch64"
    )


def check_preconditions(
    cache_dir: Path, *, needs_go: bool = True, needs_python: bool = True
) -> None:
    """Raise an error if this machine cannot build bundles. This takes less than a second."""
    tools.find_machine()
    if needs_python and sys.platform == "darwin":
        own_python.check_interpreter()
    make_dirs(cache_dir)
    advice = "set XDG_CACHE_HOME, or CACHE for make release, to a directory on another file system"
    file_system = os.statvfs(cache_dir)
    if file_system.f_flag & getattr(os, "ST_NOEXEC", 0):  # macOS lacks this flag.
        raise StorageError(str(cache_dir), "is on a file system with noexec", next=advice)
    free_bytes = file_system.f_bavail * file_system.f_frsize
    has_built = (get_build_cache_dir(cache_dir) / COMPLETE_MARKER).exists()
    needed_bytes = FIRST_BUILD_BYTES if needs_go and not has_built else BUILD_BYTES
    if free_bytes < needed_bytes:
        raise StorageError(
            str(cache_dir),
            f"has {free_bytes // MIB} MiB of free disk space, but building the host bundle needs "
            f"{needed_bytes // MIB} MiB",
            next=f"free some space, or {advice}",
        )


def get_build_cache_dir(cache_dir: Path) -> Path:
    """Return the directory for tools, downloads and compiled files.

    Its name depends on the pins of the large inputs, so that outdated ones are pruned together.
    """
    pin_files = (tools.PINS_FILE, *sorted(PLANS.glob("*/*/go.sum")))
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in pin_files)).hexdigest()
    return cache_dir / "build" / digest[:12]


def build_archive(request: BundleRequest, destination: Path, cache_dir: Path, lock_fd: int) -> str:
    """Write the bundle to the directory `destination`, and return its SHA-256 checksum.

    `lock_fd` holds the part's lock. Builders inherit it, because they can outlive this process.
    """
    build_cache = get_build_cache_dir(cache_dir)
    mark_used(build_cache, keep=BUILD_CACHES_MAX)
    work_dir = cache_dir / f"work-{request.part}"
    remove(work_dir)  # An interrupted or failed build leaves its files.
    root = Root(work_dir / "root")
    link_caches(root, build_cache, request.packages)
    step_count = len(request.packages) + 2
    with report_step(1, step_count, "fetching the tools"):
        environ = provide_build_tools(request, cache_dir, work_dir)
        plans = stage_plans(request, work_dir, build_cache / "src")
    keys = request.keys or KeyCache(root.keys)
    if request.keys is None:
        now_s = time.time()  # noqa: TID251  The time only names the key.
        keys.store_pair(generate_signing_pair("stead", choose_key_revision(request.part, now_s)))
    environ |= {"STEAD_ROOT": str(root.path), "STEAD_KEYS": str(keys.path)}
    for number, name in enumerate(request.packages, 2):
        with report_step(number, step_count, DESCRIPTIONS.get(name, f"building {name}")):
            run_builder(str(plans.get(name, name)), request, work_dir, environ, lock_fd)
    with report_step(step_count, step_count, "writing the archive"):
        checksum = export_packages(request, root, keys, destination)
        remove(work_dir)
    if parts.PROXY in request.packages:
        (build_cache / COMPLETE_MARKER).touch()
    return checksum


def choose_key_revision(part: str, now_s: float) -> str:
    """Return a recent time that no other part can get, because hosts store keys by that name."""
    names = list(parts.PACKAGES)
    return revision_at(int(now_s) - (int(now_s) - names.index(part)) % len(names))


def link_caches(root: Root, build_cache: Path, packages: Sequence[str]) -> None:
    """Give all plans the same downloads and compiler cache, which Go can use concurrently."""
    steps_dir = root.path / "cache/steps/stead"
    for directory in (steps_dir, build_cache / "src", build_cache / "compiler"):
        make_dirs(directory)
    (root.path / "cache/src").symlink_to(build_cache / "src")
    for name in set(packages).intersection(INCLUDED_PACKAGES):
        (steps_dir / name).symlink_to(build_cache / "compiler")


def stage_plans(request: BundleRequest, work_dir: Path, download_dir: Path) -> dict[str, Path]:
    """Return the directories of the plans that are not built as included, by package name."""
    plans = {}
    if "stead" in request.packages:
        plans["stead"] = stage_sources(work_dir / "source")
        # The interpreter that hosts get is unpacked from the verified packages each time.
        target_python = tools.provide_tool("python", request.target, work_dir, download_dir)
        tools.copy_runtime(target_python, plans["stead"] / "python")
    if "backup" in request.packages and request.has_prebuilt_restic:
        plans["backup"] = stage_prebuilt_restic_plan(request.target, work_dir, download_dir)
    return plans


def provide_build_tools(request: BundleRequest, cache_dir: Path, work_dir: Path) -> dict[str, str]:
    """Return an environment whose PATH begins with the tools that a build needs."""
    environ = {
        name: value for name, value in os.environ.items() if not IGNORED_VARIABLES.fullmatch(name)
    }
    environ["GOTOOLCHAIN"] = "local"

    def add_to_path(directory: Path) -> None:
        environ["PATH"] = f"{directory}/bin:{environ.get('PATH', '')}"

    build_cache, target = get_build_cache_dir(cache_dir), tools.find_machine()
    tools_dir, download_dir = build_cache / "tools", build_cache / "src"
    if request.needs_python and sys.platform == "darwin":
        add_to_path(own_python.create_environment(work_dir / "own-python", environ))
    elif request.needs_python:
        add_to_path(tools.provide_tool("python", target, tools_dir, download_dir))
    if request.needs_go:
        with lock_cache(cache_dir, "go"):
            add_to_path(tools.provide_tool("go", target, tools_dir, download_dir))
            for version, checksum in tools.read_pins("go-toolchain", target).items():
                add_to_path(go_toolchain.provide_toolchain(version, checksum, tools_dir, environ))
    return environ


@contextmanager
def report_step(number: int, count: int, description: str) -> Iterator[None]:
    say(f"  [{number}/{count}] {description}")
    start_s = time.monotonic()
    with show_still_running(f"step {number}"):
        yield
    say(f"        done in {describe_duration(time.monotonic() - start_s)}")


def copy_sources(directory: Path) -> None:
    """Copy the Python packages of the running Stead into a directory, and resolve symlinks."""
    ignore = shutil.ignore_patterns("__pycache__")
    for name in PACKAGE_DIRS:
        shutil.copytree(
            SOURCE_DIR / name, directory / name, ignore=ignore, copy_function=shutil.copyfile
        )


def stage_sources(directory: Path) -> Path:
    """Copy Stead's files into the layout of a checkout, and return the directory of its plan."""
    copy_sources(directory)
    plan_dir = directory / "plans/stead"
    shutil.copytree(PLAN_DIR, plan_dir, copy_function=shutil.copyfile)
    (plan_dir / "LICENSE").rename(directory / "LICENSE")
    # The plan then packages the interpreter in its directory instead of the one on PATH.
    plan_file = plan_dir / "plan.toml"
    plan_file.write_bytes(plan_file.read_bytes().replace(b"\ninterpreter = true\n", b"\n"))
    (directory / ".git").mkdir()  # The sandbox shows a plan the repository that contains it.
    return plan_dir


def run_builder(
    plan: str, request: BundleRequest, work_dir: Path, environ: dict[str, str], lock_fd: int
) -> None:
    """Build one package into `work_dir/results`, and show the output only if the build fails."""
    module = "stead.bundle.package"
    command = [sys.executable, "-P", "-m", module, plan, request.release, request.target]
    log_path = work_dir / "build.log"
    with log_path.open("wb") as log:
        builder = subprocess.Popen(
            command,
            cwd=work_dir,
            env=environ,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            pass_fds=[lock_fd],
            umask=0o022,
        )
    try:
        builder.wait()
    finally:
        builder.terminate()  # After an interruption, the builder stops the processes of its steps.
        builder.wait()
    if builder.returncode != 0:
        for line in log_path.read_text("utf-8", "replace").splitlines()[-LOG_LINES:]:
            say(f"        {line}")
        raise BuildError(
            "the host bundle",
            f"the package stead/{Path(plan).name} failed to build",
            next=f"fix the cause above, and run the command again; the full log is {log_path}",
        )


def export_packages(request: BundleRequest, root: Root, keys: KeyCache, destination: Path) -> str:
    """Archive the built packages with their public key, and return the archive's checksum."""
    tree = InstalledTree(root)
    tree.target = request.target
    artifacts = sorted(root.path.parent.glob("results/*.hart"))
    packages = [tree.install(artifact, keys.public) for artifact in artifacts]
    glibc_version, binary = find_required_glibc(root.pkgs)
    if glibc_version > OLDEST_GLIBC:
        raise BuildError(
            str(binary),
            f"requires glibc {'.'.join(map(str, glibc_version))}, which some supported hosts lack",
            next="pin another version in requirements/package.lock or stead/bundle/tools.toml",
        )
    exported = select_packages(packages, None, tree)
    # Hosts need the public key to verify these packages against their signed file lists.
    key = keys.latest_secret("stead").public
    key_path = f"hab/cache/keys/{key.key.file_name(key.kind)}"
    entries = [
        *iter_archive_entries(exported),
        Entry(name="hab/cache/keys", mode=0o700),
        Entry(name=key_path, mode=0o644, data=key.text().encode()),
    ]
    make_dirs(destination)
    with open_atomic(destination / request.file_name) as stream:
        writer = LayerWriter(stream, 1 if request.compresses_fast else COMPRESSION_LEVEL)
        write_tar(normalize_entries(entries, mtime=exported.newest_release_s), writer)
        return writer.finish("").digest


def stage_prebuilt_restic_plan(target: Target, work_dir: Path, download_dir: Path) -> Path:
    """Download restic, and return the directory that contains it and its plan."""
    directory = tools.provide_tool("restic", target, work_dir, download_dir)
    directory = directory.rename(work_dir / "backup")
    (file_name,) = tools.read_pins("restic", target)
    original = tomllib.loads((PLANS / "backup/plan.toml").read_text("utf-8"))
    plan = {
        "package": original["package"] | {"version": file_name.rsplit("-", 2)[1]},
        "steps": {"install": INSTALL_STEP},
        "service": original["service"],
    }
    (directory / "plan.toml").write_text(tomli_w.dumps(plan), "utf-8")
    (directory / ".git").mkdir()  # The build must ignore a repository around the cache.
    return directory
