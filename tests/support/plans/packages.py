"""Cached builds of real packages, which are repeated only if their plan or the builder changes.

A build's result is a list of archives: the runtime dependencies first, and the package last. They
are signed with the fixed key that every `Workshop` has.
"""

import os
import shutil
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from builder.build import build as run_build
from builder.execution.reporter import Reporter
from builder.runtimes.included import provide
from builder.runtimes.included.versions import choose_program_version
from hart.archive.package_format import PackageFormat
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.keys.cache import KeyCache
from hart.package import read_artifact
from hart.root import Root
from hart.target import host_target
from tests.support.build_cache import build_once
from tests.support.builder.workshop import Workshop
from tests.support.paths import PROJECT
from tests.support.release_builds import BUILDER_SOURCES, COMPILER_CACHE, SOURCES, describe_inputs
from tests.support.released.releases import GIT

EARLIER_RELEASE = "20250101000000"


def share_downloads(root: Root) -> None:
    """Let the builds in a new root directory reuse the downloads of earlier test runs."""
    (COMPILER_CACHE / "src").mkdir(parents=True, exist_ok=True)
    root.sources.parent.mkdir(parents=True, exist_ok=True)
    root.sources.symlink_to(COMPILER_CACHE / "src")


def build_archives(
    name: str, build: Callable[[Workshop], Ident], *, sources: Sequence[str] = (), recipe: str = ""
) -> list[Path]:
    """Return the archives of the package that `build` creates, calling it only on a cache miss.

    The inputs are the builder, the repository paths in `sources`, and the text in `recipe`.
    """

    def fill(entry: Path) -> None:
        with TemporaryDirectory() as directory:
            workshop = Workshop(Path(directory))
            workshop.options = replace(
                workshop.options,
                environ=dict(os.environ),
                formats=(PackageFormat.STEAD,),
                compression=1,
                jobs=len(os.sched_getaffinity(0)),
            )
            share_downloads(workshop.root)
            package = build(workshop)
            artifacts, target = workshop.root.artifacts, host_target()
            dependencies = read_artifact(artifacts / package.archive_name(target)).metadata.tdeps
            names = [ident.archive_name(target) for ident in (*dependencies, package)]
            for file_name in names:
                shutil.copy(artifacts / file_name, entry)
            (entry / "order").write_text("\n".join(names))

    compiler = subprocess.getoutput("cc --version")
    # Each name is a separate kind of cache entry, so that workers do not wait for each other.
    cached = build_once(
        f"packages/{name}",
        lambda: [recipe, compiler, *describe_inputs(*BUILDER_SOURCES, *sources)],
        fill,
    )
    return [cached / file_name for file_name in (cached / "order").read_text().splitlines()]


def build_plan(name: str) -> list[Path]:
    """Return the archives of a plan in `plans/`."""
    return build_archives(
        name,
        lambda workshop: workshop.build(PROJECT / "plans" / name).ident,
        sources=SOURCES if name == "stead" else [f"plans/{name}"],
    )


def build_server(kind: str, distribution: str) -> list[Path]:
    """Return the archives of a server from the distribution "debian" or "conda"."""

    def build_package(workshop):
        options, dependency = workshop.options, Ident("included", kind)
        if distribution == "debian":
            context = provide.build_fetch_context(options, provide.PLANS)
            program = choose_program_version(dependency, context)
        else:
            program = provide.choose_version(dependency, options, print)
        return provide.build_included_plan(
            kind, program, "acme", options, lambda *args: run_build(*args, Reporter()).ident
        )

    # An included plan may have symlinks to the hooks and templates in plans/.
    directories = (f"builder/runtimes/included/plans/{kind}", f"plans/{kind}")
    sources = [directory for directory in directories if (PROJECT / directory).exists()]
    return build_archives(f"{distribution}-{kind}", build_package, sources=sources)


def build_released_plan(name: str, release: str) -> list[Path]:
    """Return the archives of a plan as an earlier release of Stead has shipped it."""
    archive = subprocess.run(
        [*GIT, "archive", release, f"plans/{name}"], capture_output=True, check=False
    )
    if archive.returncode != 0:
        pytest.skip(f"this checkout does not have the history up to {release}")

    def build(workshop: Workshop) -> Ident:
        subprocess.run(["tar", "-xC", workshop.base], input=archive.stdout, check=True)
        # The release number precedes that of today's plan, so that both can be installed.
        return workshop.build(workshop.base / "plans" / name, release=EARLIER_RELEASE).ident

    return build_archives(f"{name}-{release}", build, recipe=EARLIER_RELEASE)


def install_archives(archives: Sequence[Path], root: Root, keys: KeyCache) -> InstalledPackage:
    """Install the archives in order, and return the last package."""
    packages = [InstalledTree(root).install(archive, keys.public) for archive in archives]
    return packages[-1]
