"""Every supported machine can build the bundle, including those that the tests cannot run on."""

import re
import tomllib
from pathlib import Path

import pytest

from builder.runtimes.included.provide import PLANS
from hart.target import Target
from stead.bundle import archive, tools
from steadlib.errors import NotFoundError, UsageError
from tests.support.builder.conda_mirror import Mirror

# The usual options and commands that the BSD tools or the Bash 3.2 of macOS lack.
GNU_EXTENSION = re.compile(
    r"\b(install|cp|mv|ln)\b.* -[a-zA-Z]*[DtT]\b|\b(cp|mv|ln|rm|mkdir|chmod|sed) .*--\w"
    r"|sed -i|grep -P| -printf|\b(readlink|stat|sha256sum|nproc|mapfile|declare)\b"
)


@pytest.mark.parametrize("machine", tools.MACHINES)
def test_all_machines_have_the_same_go_and_python_series(machine: Target) -> None:
    def list_versions(target: Target) -> list[str]:
        names = " ".join(
            tools.read_pins("python", target) | tools.read_pins("go-toolchain", target)
        )
        return re.findall(r"/python-3\.\d+|-go[\d.]+", names)

    assert list_versions(machine) == list_versions(Target.X86_64_LINUX) != []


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
