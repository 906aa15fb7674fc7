"""Tests for the build steps that create a relocatable virtual environment for Python projects."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import certifi
import pytest
from pip._vendor.distlib.scripts import ScriptMaker

from builder.detect.languages import python
from builder.source.lock_files.python import PYTHON_SHEBANG
from tests.support.builder.workshop import Workshop


def run_venv_step(out: Path) -> int:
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
    assert run_venv_step(tmp_path) == 0


def test_the_hosts_authorities_are_the_default_of_requests(tmp_path: Path) -> None:
    shutil.copytree(Path(certifi.__file__).parent, tmp_path / ".packages/certifi")
    assert run_venv_step(tmp_path) == 0
    site_packages = tmp_path / "venv/lib/python3/site-packages"
    (host_bundle := tmp_path / "host.pem").write_text("certificate")
    code = "import requests; print(requests.utils.DEFAULT_CA_BUNDLE_PATH, end='')"
    for environ, expected in (
        ({"SSL_CERT_FILE": str(host_bundle)}, host_bundle),
        ({"SSL_CERT_FILE": str(tmp_path / "absent")}, site_packages / "certifi/cacert.pem"),
        ({}, site_packages / "certifi/cacert.pem"),
    ):
        environ["PYTHONPATH"] = str(site_packages)
        default = subprocess.check_output([sys.executable, "-c", code], env=environ, text=True)
        assert default == str(expected)


@pytest.mark.parametrize("folder", ["/home/ann", "/home/Ann Lee", "/home/" + "long" * 40])
def test_build_path_is_removed_from_shebangs(tmp_path: Path, folder: str) -> None:
    """For a long path or one with spaces, pip's ScriptMaker writes a multi-line shell shebang."""
    (scripts := tmp_path / ".packages/bin").mkdir(parents=True)
    maker = ScriptMaker(None, str(scripts))
    maker.executable, maker.variants = f"{folder}/bin/python3", {""}
    maker.make("tool = tool:main")
    (scripts / "other").write_text(other := "#!/bin/sh\nexec python3 -m tool\n")
    original = (scripts / "tool").read_bytes()
    assert run_venv_step(tmp_path) == 0

    scripts = tmp_path / "venv/bin"
    shebang = PYTHON_SHEBANG.match(original)
    assert shebang is not None
    assert (scripts / "tool").read_bytes() == b"#!/usr/bin/env python3" + original[shebang.end() :]
    # The pattern matched the whole shebang, including the quoted lines of the shell form.
    assert folder.encode() in shebang[0]
    assert not original[shebang.end() :].startswith(b"\n'")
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


@pytest.mark.slow
def test_files_generated_by_the_wheel_build_are_added_to_the_project(tmp_path: Path) -> None:
    for name in ("shop/__init__.py", "build/lib/own", "messages"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "pyproject.toml").write_text(
        'build-system = {requires = [], build-backend = "hatchling.build"}\n'
        'project = {name = "shop", version = "1", scripts = {tool = "shop:main"}}\n'
        'tool.hatch.build.force-include = {messages = "shop/fr.mo"}\n'
    )
    (tmp_path / "tmp").mkdir()
    environ = {
        "plan_dir": str(Path(python.__file__).parent),
        "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
        "TMPDIR": str(tmp_path / "tmp"),
        "PIP_NO_INDEX": "1",
        "PIP_NO_BUILD_ISOLATION": "0",  # pip reads this as "isolation is off".
    }
    subprocess.run(["bash", "-euc", python.BUILD_PROJECT], cwd=tmp_path, env=environ, check=True)
    for name in ("shop/fr.mo", "build/lib/own", ".packages/bin/tool", ".packages/shop-1.dist-info"):
        assert (tmp_path / name).exists()


@pytest.mark.slow
def test_a_failed_wheel_is_reported_without_verbose(tmp_path, capsys) -> None:
    workshop = Workshop(tmp_path)
    # python3 fails, and 500 lines of output and an unrelated warning follow.
    script = f"python3() {{ return 1; }}; {python.BUILD_PROJECT}; seq 500; echo warning: other"
    plan = workshop.plan(
        f"[package]\nname = 'shop'\nversion = '1'\n[steps]\nbuild = '{script}'\n",
        project_dot_sh=Path(python.__file__).with_name(python.PROJECT_SCRIPT).read_text(),
    )
    workshop.build(plan)
    (warning,) = (line for line in capsys.readouterr().err.splitlines() if "build.log" in line)
    assert warning.startswith("warning: ")
    assert Path(warning.split()[-1]).is_file()
