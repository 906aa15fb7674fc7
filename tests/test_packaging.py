"""Check the contents of Stead's wheel, and the test paths in the Makefile."""

import re
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

import stead
from steadlib.version import VERSION
from tests.support.paths import PROJECT

PRINT_BUILD_ID = "from steadlib.about import build; print(build())"


@pytest.mark.slow
def test_wheel_contains_exactly_the_expected_packages(tmp_path: Path) -> None:
    """An extra top-level name could overwrite another package, and a missing one breaks Stead."""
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
    build_ids = [
        subprocess.run(
            [sys.executable, "-c", PRINT_BUILD_ID],
            cwd=code,
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for code in (PROJECT, installed)
    ]
    assert build_ids[0] == build_ids[1] != "", (
        "a wheel and a checkout of the same code must have the same build ID"
    )
    source = {
        path.relative_to(PROJECT)
        for package in ("hart", "builder", "depot", "supervisor", "stead", "steadlib")
        for path in (PROJECT / package).rglob("*.*")
    }
    assert {path for path in source if "__pycache__" not in path.parts} <= names, (
        "the wheel lacks source or data files"
    )


def test_paths_in_the_makefile_exist() -> None:
    paths = re.findall(r"tests/[\w/.]+", (PROJECT / "Makefile").read_text())
    assert paths
    assert [path for path in paths if not (PROJECT / path).exists()] == []
