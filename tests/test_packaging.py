"""What an installed Stead brings: its import names and no others."""

import re
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

import stead
from steadlib.version import VERSION
from tests.support.paths import PROJECT

SHOW_BUILD = "from steadlib.about import build; print(build())"


@pytest.mark.slow
def test_the_wheel_has_exactly_the_expected_names(tmp_path: Path) -> None:
    """Another top-level name could overwrite a foreign package; a missing one breaks a command."""
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", str(tmp_path)]
    subprocess.run(build, cwd=PROJECT, capture_output=True, timeout=120, check=True)
    (wheel,) = tmp_path.glob("*.whl")
    names = {Path(name) for name in zipfile.ZipFile(wheel).namelist()}
    assert {name.parts[0] for name in names} == {
        "stead",
        "steadlib",
        "hart",
        "builder",
        "depot",
        "supervisor",
        f"stead-{stead.__version__}.dist-info",
    }
    assert stead.__version__ == VERSION
    installed = tmp_path / "installed"
    zipfile.ZipFile(wheel).extractall(installed)
    builds = [
        subprocess.run(
            [sys.executable, "-c", SHOW_BUILD], cwd=code, capture_output=True, text=True, check=True
        ).stdout
        for code in (PROJECT, installed)
    ]
    assert builds[0] == builds[1] != "", (
        "a wheel and a checkout of the same code have the same build"
    )
    source = {
        path.relative_to(PROJECT)
        for package in ("hart", "builder", "depot", "supervisor", "stead", "steadlib")
        for path in (PROJECT / package).rglob("*.*")
    }
    assert {path for path in source if "__pycache__" not in path.parts} <= names, "data files too"


def test_the_makefile_names_tests_that_exist() -> None:
    named = re.findall(r"tests/[\w/.]+", (PROJECT / "Makefile").read_text())
    assert named
    assert [path for path in named if not (PROJECT / path).exists()] == []
