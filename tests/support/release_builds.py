"""Cached builds of Stead's releases and of the reverse proxy."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.build_cache import ROOT, build_once, hash_files
from tests.support.builder.workshop import Workshop
from tests.support.paths import PROJECT
from tests.support.released.releases import build_release

BUILDER_SOURCES = ("steadlib", "hart", "builder")
SOURCES = (
    *BUILDER_SOURCES,
    *("stead", "depot", "supervisor", "plans", "requirements"),
    *("pyproject.toml", "hatch_build.py", ".commit-time", "README.md", "LICENSE"),
)
# All builds share downloads and Go's compiler cache. Using one cache kind serializes them.
KIND = "releases"
COMPILER_CACHE = ROOT / "compiler"


def release_environment() -> dict[str, str]:
    """Return the environment for `make release`, without the user's keys and options."""
    options = ("SIGNING_KEY", "STEAD_KEYS", "WITH", "ARCHITECTURES")
    inherited = {name: value for name, value in os.environ.items() if name not in options}
    return inherited | {"CACHE": str(COMPILER_CACHE), "COMPRESSION": "fast"}


def describe_inputs(*sources: str) -> list[str]:
    """Identify the sources and the toolchains.

    The commit is omitted because it only sets the release number, which tests read from the result.
    """
    toolchains = subprocess.getoutput("python3 -VV; go version")
    return [hash_files(PROJECT, *sources), toolchains, sys.version]


def run_release_script(checkout: Path, destination: Path) -> None:
    command = [sys.executable, "-m", "stead.bundle.publish", destination]
    subprocess.run(command, cwd=checkout, env=release_environment(), check=True)


def build_current() -> Path:
    """Return what `make release` builds from the working tree."""
    return build_once(
        KIND, lambda: describe_inputs(*SOURCES), lambda entry: run_release_script(PROJECT, entry)
    )


def build_released(commit: str) -> Path:
    """Return what the release script of an earlier commit builds."""

    def build(entry: Path) -> None:
        with TemporaryDirectory() as directory:
            # In a shared cache, these builds would evict the files of the current version.
            env = release_environment() | {"CACHE": str(COMPILER_CACHE / "released")}
            build_release(commit, Path(directory), entry, env)

    return build_once(KIND, lambda: [commit, *describe_inputs()], build)


def build_proxy() -> Path:
    return build_included("web-server")


def build_included(plan: str) -> Path:
    """Return a directory with the package `PLAN.hart` and its key cache, `keys`."""

    def build(entry: Path) -> None:
        with TemporaryDirectory() as directory:
            workshop = Workshop(Path(directory), origin="stead")
            (workshop.root.path / "cache").mkdir(parents=True)
            for name in ("src", "steps"):
                (COMPILER_CACHE / name).mkdir(parents=True, exist_ok=True)
                (workshop.root.path / "cache" / name).symlink_to(COMPILER_CACHE / name)
            package = workshop.build(Path(plan), environ=dict(os.environ))
            shutil.copy(package.path, entry / f"{plan}.hart")
            shutil.copytree(workshop.keys.path, entry / "keys")

    return build_once(KIND, lambda: [plan, *describe_inputs(*BUILDER_SOURCES)], build)
