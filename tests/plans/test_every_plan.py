"""Tests that every plan in `plans/` builds reproducibly, passes its checks and can be upgraded.

`make plans` runs this file and prints a table of results. Set PLANS to select particular plans.
Other runs use cached packages and downloads, and check only two plans for reproducibility.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import tarfile
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from builder.plan_test.suites import read_suites
from builder.plan_test.temporary_supervisor import CONTROL_SOCKET
from hart.keys.cache import KeyCache
from hart.package import read_artifact
from hart.root import Root
from tests.support.builder.workshop import Workshop
from tests.support.fleet.demo_stages import STEAD
from tests.support.paths import PROJECT
from tests.support.plans.packages import (
    build_plan,
    install_archives,
    share_downloads,
)
from tests.support.plans.unprivileged_user import get_unprivileged_prefix
from tests.support.waiting import until

SMALLEST = "node-users"  # This plan compiles nothing.
FIRST, SECOND = "20260102030405", "20990102030405"
CPU_COUNT = len(os.sched_getaffinity(0))
IS_FULL_RUN = "PLANS" in os.environ  # `make plans` always sets this variable.
ALL_PLANS = sorted(path.parent.name for path in PROJECT.glob("plans/*/plan.toml"))

pytestmark = pytest.mark.slow


def list_plan_parameters(default: Sequence[str]) -> list[Any]:
    names = os.environ.get("PLANS", "").split() or default
    if unknown := set(names) - set(ALL_PLANS):
        raise pytest.UsageError(
            f"PLANS: {', '.join(sorted(unknown))} not found in plans/, "
            f"which has {', '.join(ALL_PLANS)}"
        )
    marks = (pytest.mark.network, pytest.mark.timeout(1200))
    return [pytest.param(name, marks=marks) for name in names]


@dataclass
class Builder:
    """A user who builds plans from a checkout into their own Stead root directory."""

    home: Path
    checkout: Path
    keys: Path
    jobs: int
    umask: int
    user: tuple[str, ...] = ()
    built: dict[str, dict[str, Any]] = field(default_factory=dict)

    @property
    def env(self) -> dict[str, str]:
        return {
            "STEAD_ROOT": str(self.home / "root"),
            "STEAD_KEYS": str(self.keys),
            "STEAD_ORIGIN": "acme",
        }

    def stead(self, *arguments: str, root: str = "") -> Any:
        """Run a command that must succeed, and return its parsed JSON output."""
        environ = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        # The plans' test scripts call `stead`.
        environ["PATH"] = f"{Path(STEAD).parent}:{environ['PATH']}"
        command = [*self.user, STEAD, *arguments, *([f"--root={root}"] if root else []), "--json"]
        result = subprocess.run(
            command,
            env=environ | self.env,
            cwd=self.home,
            umask=self.umask,
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == 0, (
            f"{' '.join(arguments)} exited with {result.returncode}\n"
            f"{result.stdout}\n{result.stderr}"
        )
        if arguments[:2] == ("pkg", "build"):
            assert "warning:" not in result.stderr, result.stderr
        return json.loads(result.stdout)

    def build(self, name: str) -> dict[str, Any]:
        if name not in self.built:
            arguments = (
                "pkg",
                "build",
                str(self.checkout / "plans" / name),
                f"--results={self.home / 'results' / name}",
            )
            self.built[name] = self.stead(*arguments, f"--release={FIRST}", f"-j{self.jobs}")
        return self.built[name]

    def prepare_cached_package(self, name: str) -> list[str]:
        """Install a cached package's dependencies, and return the `plan test` options to use it."""
        *dependencies, package = build_plan(name)
        root = Root(self.home / "root")
        root.artifacts.mkdir(parents=True, exist_ok=True)
        for dependency in dependencies:
            install_archives([dependency], root, KeyCache(self.keys))
            # A build in this root would package the dependency again if its archive were missing.
            shutil.copyfile(dependency, root.artifacts / dependency.name)
        return [f"--package={package}"] if read_artifact(package).metadata.relocatable else []

    def hash_artifacts(self, name: str) -> dict[str, str]:
        """Return the checksums of the plan's artifacts in both archive formats.

        Attestations are skipped because they record the repository.
        """
        results_dir = self.home / "results" / name
        return {
            str(path.relative_to(results_dir)): hashlib.sha256(path.read_bytes()).hexdigest()
            for path in results_dir.rglob("*.hart")
        }


@pytest.fixture(scope="session")
def builder(tmp_path_factory: pytest.TempPathFactory) -> Builder:
    home = tmp_path_factory.mktemp("plans")
    workshop = Workshop(home)
    if not IS_FULL_RUN:
        share_downloads(workshop.root)
    user = get_unprivileged_prefix()
    return Builder(home, PROJECT, workshop.keys.path, jobs=CPU_COUNT, umask=0o022, user=user)


@pytest.mark.parametrize(
    "name", list_plan_parameters(ALL_PLANS if IS_FULL_RUN else [SMALLEST, "guestbook"])
)
def test_same_bytes(name: str, builder: Builder, tmp_path: Path) -> None:
    """Builds are identical even if the directory, user, umask, job count and time differ."""
    first = builder.build(name)
    checkout = tmp_path / "elsewhere" / "project"
    shutil.copytree(
        PROJECT,
        checkout,
        symlinks=True,
        ignore=shutil.ignore_patterns(".*", "__pycache__", "results"),
    )
    subprocess.run(["git", "init", "-q", checkout], check=True)  # steps see the whole working copy
    # A package that embeds its root's path is identical only if it is built in the same root.
    home = tmp_path if first["relocatable"] else builder.home
    other = Builder(home, checkout, builder.keys, jobs=CPU_COUNT + 1, umask=0o077)
    (tmp_path / "root/cache").mkdir(parents=True)
    # Reuse the downloaded sources.
    (tmp_path / "root/cache/src").symlink_to(builder.home / "root/cache/src")
    expected = builder.hash_artifacts(name)
    assert expected
    other.build(name)
    assert other.hash_artifacts(name) == expected, describe_differences(
        Path(first["result"]), Path(other.build(name)["result"])
    )


def describe_differences(first: Path, second: Path) -> str:
    one, other = read_members(first), read_members(second)
    return "\n".join(
        f"differs: {name} {one.get(name)} {other.get(name)}"
        for name in sorted(one | other)
        if one.get(name) != other.get(name)
    )


def read_members(package: Path) -> dict[str, tuple[object, ...]]:
    """Return the mode, mtime, link target and checksum of each file in a Habitat artifact."""
    with package.open("rb") as stream:
        while stream.readline() != b"\n":
            pass
        with tarfile.open(fileobj=stream, mode="r|xz") as archive:
            return {
                member.name: (
                    oct(member.mode),
                    member.mtime,
                    member.linkname,
                    hashlib.sha256(file.read()).hexdigest()
                    if (file := archive.extractfile(member))
                    else "",
                )
                for member in archive
            }


@pytest.mark.parametrize("name", list_plan_parameters(ALL_PLANS))
def test_checks_and_upgrade(name: str, builder: Builder) -> None:
    """All of the plan's test suites pass, and the service of one of them survives an upgrade."""
    plan = PROJECT / "plans" / name
    command = ["plan", "test", str(plan)]
    if not IS_FULL_RUN:
        command += builder.prepare_cached_package(name)
        if name == "guestbook":  # Its tests also build and start Redis.
            builder.prepare_cached_package("redis")
    suites = read_suites(plan, strict=True)
    upgrade_suite = next(suite for suite in suites if suite.needs_service)
    if other_suites := [f"--suite={suite.name}" for suite in suites if suite is not upgrade_suite]:
        assert builder.stead(*command, *other_suites)["passed"]

    # --keep leaves a supervisor running in this root directory, even if a check fails.
    root = Root(builder.home / "root/cache/plan-test" / name)
    try:
        report = builder.stead(*command, f"--suite={upgrade_suite.name}", "--keep")
        assert report["passed"]
        if name != "stead":  # This is the only package without a service.
            assert report["kept"] == str(root.path)
            upgrade_to_copy(builder, report["kept"], report["ident"])
    finally:
        if (root.sup / CONTROL_SOCKET).exists():
            builder.stead("sup", "term", root=str(root.path))


def upgrade_to_copy(builder: Builder, root: str, first: str) -> None:
    """Check that the service is healthy before and after an upgrade to a copy of its release."""
    second = f"{first[: -len(SECOND)]}{SECOND}"
    until_healthy(builder, root, first)
    shutil.copytree(Path(root, "pkgs", first), Path(root, "pkgs", second), symlinks=True)
    Path(root, "pkgs", second, "IDENT").write_text(f"{second}\n")
    builder.stead("svc", "load", second, "--force", "--wait=60", root=root)
    until_healthy(builder, root, second)


def until_healthy(builder: Builder, root: str, ident: str) -> None:
    def is_healthy() -> bool:
        (row,) = builder.stead("svc", "status", ident.split("/")[1], root=root)
        return (row["state"], row["health"], row["release"]) == ("ready", "healthy", ident)

    until(f"{ident} is healthy", is_healthy, interval_s=1)
