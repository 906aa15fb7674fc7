"""Tests of Stead's own release number, which is the UTC timestamp of its git commit."""

import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from stead.bundle.release_number import find_own_release
from tests.support.paths import PROJECT


def test_a_copy_without_history_has_no_release_number(tmp_path: Path) -> None:
    (tmp_path / ".commit-time").write_text("$Format:%ct$\n")
    assert find_own_release(tmp_path) == ""


@pytest.mark.slow
def test_a_clone_its_archive_and_its_wheels_have_the_same_number(tmp_path: Path) -> None:
    (clone := tmp_path / "clone/stead").mkdir(parents=True)
    (clone / "__init__.py").touch()
    clone = clone.parent
    for name in ("pyproject.toml", "hatch_build.py", ".gitattributes", "README.md", "LICENSE"):
        shutil.copy(PROJECT / name, clone)
    (clone / ".commit-time").write_text("$Format:%ct$\n")
    script = """git init -q; git add .; git -c user.name=t -c user.email=t@example.org commit -qm a
        mkdir ../archive; git archive HEAD | tar -x -C ../archive"""
    environ = os.environ | {"GIT_COMMITTER_DATE": "2026-01-02T05:04:05+02:00", "TZ": "Asia/Tokyo"}
    subprocess.run(["sh", "-ec", script], cwd=clone, env=environ, check=True)

    def build(source: Path, target: str) -> Path:
        output = tmp_path / f"{source.name}-{target}"
        command = [sys.executable, "-m", "hatchling", "build", "-t", target, "-d", output]
        subprocess.run(command, cwd=source, capture_output=True, check=True)
        return next(output.iterdir())

    sdist = build(clone, "sdist")
    subprocess.run(["tar", "-xf", sdist, "-C", tmp_path], check=True)
    installations = [clone, tmp_path / "archive"]
    for source in (clone, tmp_path / sdist.name.removesuffix(".tar.gz")):
        with zipfile.ZipFile(build(source, "wheel")) as wheel:
            installations.append(tmp_path / f"installed-{source.name}")
            wheel.extractall(installations[-1])
    # The commit time, 05:04:05+02:00, is 03:04:05 in UTC.
    assert [find_own_release(path) for path in installations] == ["20260102030405"] * 4
