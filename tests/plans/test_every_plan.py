"""Every plan in `plans/`: two builds give the same bytes, its checks pass, and its service gets a
new release.

`make plans` runs this file for all plans, or for those in the variable PLANS, and prints a table
(conftest.py).
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import tarfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from builder.plan_test.suites import read_suites
from tests.support.fleet.demo_stages import STEAD, stead
from tests.support.paths import PROJECT
from tests.support.plans.another_user import another_user
from tests.support.waiting import until

SMALLEST = "node-users"  # has no sources, and nothing to compile
FIRST, SECOND = "20260102030405", "20990102030405"
PROCESSORS = len(os.sched_getaffinity(0))

pytestmark = pytest.mark.slow


def parameters() -> list[Any]:
    known = sorted(path.parent.name for path in PROJECT.glob("plans/*/plan.toml"))
    names = os.environ.get("PLANS", "").split() or known
    if unknown := set(names) - set(known):
        raise pytest.UsageError(
            f"PLANS: {', '.join(sorted(unknown))} not found in plans/, which has {', '.join(known)}"
        )
    marks = (pytest.mark.network, pytest.mark.timeout(900))
    special = {
        SMALLEST: (),
        **dict.fromkeys(("postgresql", "rabbitmq"), (*marks, pytest.mark.long)),
    }
    return [pytest.param(name, marks=special.get(name, marks)) for name in names]


every_plan = pytest.mark.parametrize("name", parameters())


@dataclass
class Builder:
    """A user with a checkout and a root."""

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
            "STEAD_ORIGIN": "tale",
        }

    def stead(self, *words: str, root: str = "") -> Any:
        """The JSON document that a command prints."""
        kept = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        # for the programs in the plans' tests
        kept["PATH"] = f"{Path(STEAD).parent}:{kept['PATH']}"
        command = [*self.user, STEAD, *words, *([f"--root={root}"] if root else []), "--json"]
        done = subprocess.run(
            command,
            env=kept | self.env,
            cwd=self.home,
            umask=self.umask,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, (
            f"{' '.join(words)} ended with {done.returncode}\n{done.stdout}\n{done.stderr}"
        )
        return json.loads(done.stdout)

    def build(self, name: str) -> dict[str, Any]:
        if name not in self.built:
            words = (
                "pkg",
                "build",
                str(self.checkout / "plans" / name),
                f"--results={self.home / 'results' / name}",
            )
            self.built[name] = self.stead(*words, f"--release={FIRST}", f"-j{self.jobs}")
        return self.built[name]

    def results(self, name: str) -> dict[str, str]:
        """The checksums of its packages, in both formats. The evidence beside them names the
        repository.
        """
        folder = self.home / "results" / name
        return {
            str(path.relative_to(folder)): hashlib.sha256(path.read_bytes()).hexdigest()
            for path in folder.rglob("*.hart")
        }


@pytest.fixture(scope="session")
def builder(tmp_path_factory: pytest.TempPathFactory) -> Builder:
    home = tmp_path_factory.mktemp("plans")
    made = Builder(home, PROJECT, home / "keys", jobs=PROCESSORS, umask=0o022, user=another_user())
    assert stead("origin", "key", "generate", "tale", env=made.env).code == 0
    return made


@every_plan
def test_same_bytes(name: str, builder: Builder, tmp_path: Path) -> None:
    """Of two builds, in other directories, by another user, with another umask, number of
    processors and time.
    """
    first = builder.build(name)
    checkout = tmp_path / "elsewhere" / "project"
    shutil.copytree(
        PROJECT,
        checkout,
        symlinks=True,
        ignore=shutil.ignore_patterns(".*", "__pycache__", "results"),
    )
    subprocess.run(["git", "init", "-q", checkout], check=True)  # steps see the whole working copy
    home = tmp_path if first["relocatable"] else builder.home
    other = Builder(home, checkout, builder.keys, jobs=PROCESSORS + 1, umask=0o077)
    (tmp_path / "root/cache").mkdir(parents=True)
    (tmp_path / "root/cache/src").symlink_to(builder.home / "root/cache/src")  # what was fetched
    expected = builder.results(name)
    other.build(name)
    assert other.results(name) == expected, differences(
        Path(first["result"]), Path(other.build(name)["result"])
    )


def differences(first: Path, second: Path) -> str:
    one, other = members(first), members(second)
    return "\n".join(
        f"differs: {name} {one.get(name)} {other.get(name)}"
        for name in sorted(one | other)
        if one.get(name) != other.get(name)
    )


def members(package: Path) -> dict[str, tuple[object, ...]]:
    """The files of a package in Habitat's format."""
    with package.open("rb") as stream:
        while stream.readline() != b"\n":
            pass
        with tarfile.open(fileobj=stream, mode="r|xz") as archive:
            return {
                each.name: (
                    oct(each.mode),
                    each.mtime,
                    each.linkname,
                    hashlib.sha256(file.read()).hexdigest()
                    if (file := archive.extractfile(each))
                    else "",
                )
                for each in archive
            }


@every_plan
def test_checks(name: str, builder: Builder) -> None:
    builder.build(name)
    report = builder.stead("plan", "test", str(PROJECT / "plans" / name))
    assert report["passed"]


@every_plan
def test_upgrade(name: str, builder: Builder) -> None:
    """It is healthy with the first release, and with a second one that has the same files."""
    plan = PROJECT / "plans" / name
    suite = next(suite.name for suite in read_suites(plan, strict=True) if suite.needs_service)
    builder.build(name)
    report = builder.stead("plan", "test", str(plan), f"--suite={suite}", "--keep")
    first, root = report["ident"], report["kept"]
    if root is None:
        pytest.skip("is not a service")
    second = f"{first[: -len(SECOND)]}{SECOND}"
    try:
        until_healthy(builder, root, first)
        shutil.copytree(Path(root, "pkgs", first), Path(root, "pkgs", second), symlinks=True)
        Path(root, "pkgs", second, "IDENT").write_text(f"{second}\n")
        builder.stead("svc", "load", second, "--force", "--wait=60", root=root)
        until_healthy(builder, root, second)
    finally:
        builder.stead("sup", "term", root=root)


def until_healthy(builder: Builder, root: str, ident: str) -> None:
    def healthy() -> bool:
        (row,) = builder.stead("svc", "status", ident.split("/")[1], root=root)
        return (row["state"], row["health"], row["release"]) == ("ready", "healthy", ident)

    until(f"{ident} is healthy", healthy)
