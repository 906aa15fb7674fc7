"""Scripts that pip has written start on a host that has its Python elsewhere."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from pip._vendor.distlib.scripts import ScriptMaker

from builder.detect.languages import python
from builder.source.lock_files.python import PYTHON_SHEBANG


def step(out: Path) -> int:
    return subprocess.call(
        ["bash", "-euo", "pipefail", "-c", python.CREATE_VENV],
        cwd=out,
        env={
            "out": str(out),
            "plan_dir": str(Path(python.__file__).parent),
            "PATH": "/usr/bin:/bin",
        },
    )


def test_packages_need_not_have_scripts(tmp_path: Path) -> None:
    (tmp_path / ".packages/bin").mkdir(parents=True)
    assert step(tmp_path) == 0


@pytest.mark.parametrize("folder", ["/home/ann", "/home/Ann Lee", "/home/" + "long" * 40])
def test_the_path_of_the_build_is_removed(tmp_path: Path, folder: str) -> None:
    (scripts := tmp_path / ".packages/bin").mkdir(parents=True)
    maker = ScriptMaker(None, str(scripts))
    maker.executable, maker.variants = f"{folder}/bin/python3", {""}
    maker.make("tool = tool:main")
    (scripts / "other").write_text(other := "#!/bin/sh\nexec python3 -m tool\n")
    written = (scripts / "tool").read_bytes()
    assert step(tmp_path) == 0

    scripts = tmp_path / "venv/bin"
    start = PYTHON_SHEBANG.match(written)
    assert start is not None
    assert (scripts / "tool").read_bytes() == b"#!/usr/bin/env python3" + written[start.end() :]
    assert folder.encode() in start[0]
    assert not written[start.end() :].startswith(b"\n'")
    assert (scripts / "other").read_text() == other


@pytest.mark.slow
def test_the_environment_works_under_another_root(tmp_path: Path) -> None:
    root = tmp_path / "built"
    (root / "python/bin").mkdir(parents=True)
    (root / "python/bin/python3").symlink_to(Path(sys.executable).resolve())
    (root / ".packages").mkdir()
    (root / ".packages/hook.pth").write_text("import sys; sys.hooked = True")
    script = 'pkg_path_for() { echo "$PWD/python"; }; out=$PWD/app prefix=$out; '
    script += python.CREATE_VENV
    environ = {"plan_dir": str(Path(python.__file__).parent), "PATH": "/usr/bin:/bin"}
    subprocess.run(["bash", "-euc", script], cwd=root, env=environ, check=True)
    venv = root.rename(tmp_path / "moved") / "app/venv"
    code = "import sys; print(sys.prefix, sys.hooked)"
    assert subprocess.check_output([venv / "bin/python", "-c", code], text=True) == f"{venv} True\n"
