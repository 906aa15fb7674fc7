"""Every supported machine can build the bundle, including those that the tests cannot run on."""

import os
import re
import sys
import tomllib
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from builder.runtimes.included.provide import PLANS
from hart.target import Target
from stead.bundle import archive, own_python, tools
from steadlib.errors import BuildError, NotFoundError, UsageError
from tests.support.builder.conda_mirror import Mirror
from tests.support.paths import PROJECT

# The usual options and commands that the BSD tools or the Bash 3.2 of macOS lack.
GNU_EXTENSION = re.compile(
    r"\b(install|cp|mv|ln)\b.* -[a-zA-Z]*[DtT]\b|\b(cp|mv|ln|rm|mkdir|chmod|sed) .*--\w"
    r"|sed -i|grep -P| -printf|\b(readlink|stat|sha256sum|nproc|mapfile|declare)\b"
)


@pytest.mark.parametrize("machine", tools.MACHINES)
def test_all_machines_have_the_same_go(machine: Target) -> None:
    def list_versions(target: Target) -> list[str]:
        return re.findall(r"-go[\d.]+", " ".join(tools.read_pins("go-toolchain", target)))

    assert list_versions(machine) == list_versions(Target.X86_64_LINUX) != []


def test_hosts_get_the_oldest_python_that_stead_supports() -> None:
    """A newer series would keep a Mac with a supported Python from building bundles."""
    project = tomllib.loads((PROJECT / "pyproject.toml").read_text())["project"]
    assert project["requires-python"] == f">={own_python.read_bundle_series()}"


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("version_info", (3, 99, 0, "final", 0)),
        ("version_info", (*sys.version_info[:3], "beta", 1)),
        ("abiflags", "t"),
        ("implementation", SimpleNamespace(**vars(sys.implementation) | {"name": "pypy"})),
    ],
)
def test_a_mac_needs_the_python_of_the_hosts_to_package_stead(
    name: str, value: object, tmp_path: Path
) -> None:
    tools.find_machine()  # Its imports must see the real interpreter.
    with patch.object(sys, "platform", "darwin"):
        archive.check_preconditions(tmp_path, needs_go=False)
        with patch.object(sys, name, value):
            archive.check_preconditions(tmp_path, needs_go=False, needs_python=False)
            with pytest.raises(UsageError):
                archive.check_preconditions(tmp_path, needs_go=False)
    with patch.object(sys, "platform", "linux"), patch.object(sys, name, value):
        archive.check_preconditions(tmp_path, needs_go=False)


def test_a_python_that_cannot_create_an_environment_is_reported(tmp_path: Path) -> None:
    with patch.object(sys, "executable", "false"), pytest.raises(BuildError):
        own_python.create_environment(tmp_path / "environment", os.environ)


def test_another_machine_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rattler.Subdir.current", lambda: "linux-ppc64le")
    with pytest.raises(UsageError):
        archive.check_preconditions(tmp_path)


def test_the_steps_avoid_gnu_extensions() -> None:
    scripts = [archive.INSTALL_STEP]
    for directory in (archive.PLAN_DIR, *(PLANS / name for name in archive.INCLUDED_PACKAGES)):
        scripts += tomllib.loads((directory / "plan.toml").read_text())["steps"].values()
    assert not GNU_EXTENSION.search("\n".join(scripts))


@pytest.mark.slow
def test_a_go_without_a_pin_is_locked_at_first_use(tmp_path: Path, monkeypatch) -> None:
    with Mirror() as mirror:
        monkeypatch.setenv("CONDA_CHANNEL_ALIAS", mirror.environ["CONDA_CHANNEL_ALIAS"])
        mirror.records["osx-arm64"] = {}
        with pytest.raises(NotFoundError):
            tools.choose_packages("go", Target.AARCH64_DARWIN, tmp_path / "empty")
        for version in ("1.26.9", "1.26.10", "1.99.0"):
            mirror.add("go", version, subdir="osx-arm64")
        locked = tools.choose_packages("go", Target.AARCH64_DARWIN, tmp_path)
        assert list(locked) == ["osx-arm64/go-1.26.10-0.tar.bz2"]
        mirror.add("go", "1.26.11", subdir="osx-arm64")
        assert tools.choose_packages("go", Target.AARCH64_DARWIN, tmp_path) == locked
