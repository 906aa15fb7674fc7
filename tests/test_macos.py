"""On macOS, every command either works or reports that it needs Linux.

The tests simulate macOS with tests/support/macos.py.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.builder.workshop import Workshop
from tests.support.paths import PROJECT
from tests.support.supervisor.real_depot import depot

pytestmark = pytest.mark.slow


def run_on_macos(directory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    environ = {**os.environ, "PYTHONPATH": str(PROJECT), "STEAD_ROOT": str(directory / "root")}
    command = [sys.executable, "-m", "tests.support.macos", *arguments]
    return subprocess.run(
        command,
        cwd=directory,
        env=environ,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


def test_every_command_can_be_loaded(tmp_path: Path) -> None:
    result = run_on_macos(tmp_path, "--import-all")
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize(
    "line",
    [
        "pkg build",
        "plan test",
        "studio run true",
        "sup run",
        "depot serve",
        "depot token list",
        "doctor",
    ],
)
def test_linux_only_command_reports_that_it_needs_linux(line: str, tmp_path: Path) -> None:
    result = run_on_macos(tmp_path, *line.split())
    # Exit code 2 is a usage error.
    assert (result.returncode, "needs Linux" in result.stderr) == (2, True), result.stderr


def test_linux_only_command_still_shows_its_help(tmp_path: Path) -> None:
    assert "Usage: stead pkg build" in run_on_macos(tmp_path, "pkg", "build", "--help").stdout


@pytest.mark.parametrize("line", ["apply fleet.toml", "export --fleet"])
def test_fleet_commands_get_as_far_as_the_ring(line: str, tmp_path: Path) -> None:
    (tmp_path / "fleet.toml").write_text("[fleet]")
    result = run_on_macos(tmp_path, *line.split())
    assert result.returncode == 7, result.stderr  # No supervisor is running.


def test_packages_can_be_searched_and_downloaded(tmp_path: Path) -> None:
    with depot(tmp_path / "depot") as server:
        server.publish("t/web/1.0/20260101000000")
        server.install_key_in(Root(tmp_path / "root"))
        for line in (
            "pkg search web",
            "pkg download t/web --target x86_64-linux --download-directory copy",
        ):
            result = run_on_macos(tmp_path, *line.split(), "--url", server.url)
            assert (result.returncode, "t/web" in result.stdout + result.stderr) == (0, True), (
                result.stderr
            )


def test_a_package_can_be_verified_and_converted(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path)
    artifact = workshop.build(
        workshop.plan('[package]\nname = "web"\nversion = "1"\n[steps]\ninstall = "touch $out/a"\n')
    ).path
    shutil.copytree(workshop.options.keys.path, tmp_path / "root/cache/keys", dirs_exist_ok=True)
    for line in (f"pkg verify {artifact}", f"pkg convert {artifact} converted --format stead"):
        result = run_on_macos(tmp_path, *line.split())
        assert result.returncode == 0, result.stderr


def test_a_package_for_the_host_bundle_can_be_built(tmp_path: Path) -> None:
    script = """
import pathlib, sys
from dataclasses import replace
from tests.support.builder.workshop import Workshop
from tests.support.macos import pretend_to_be_macos
from stead.bundle.archive import check_preconditions
from hart.target import Target

workshop = Workshop(pathlib.Path(sys.argv[1]))
workshop.options = replace(workshop.options, target=Target.parse("aarch64-linux"), sandbox=False)
pretend_to_be_macos()
check_preconditions(workshop.base, needs_go=False)
workshop.build(workshop.plan(sys.argv[2]))
"""
    plan = 'package = { name = "web", version = "1" }\nsteps.install = \'touch "$out/a"\''
    (home := tmp_path / "My Home").mkdir()
    subprocess.run([sys.executable, "-c", script, home, plan], cwd=PROJECT, check=True)


def test_the_host_bundle_is_built_with_the_running_python_and_its_pip(tmp_path: Path) -> None:
    script = """
import pathlib, subprocess, sys
from tests.support.macos import pretend_to_be_macos
from stead.bundle.archive import BundleRequest, provide_build_tools
from hart.target import Target

pretend_to_be_macos()
home = pathlib.Path(sys.argv[1])
request = BundleRequest(target=Target.AARCH64_LINUX, release="", packages=["stead"])
environ = provide_build_tools(request, home / "cache", home / "work")
subprocess.run("pip3 --version && python3 -VV", shell=True, env=environ, check=True)
"""
    (home := tmp_path / "My Home").mkdir()
    output = subprocess.check_output([sys.executable, "-c", script, home], cwd=PROJECT, text=True)
    pip_line, python_line = output.splitlines()
    assert str(home / "work") in pip_line
    assert python_line == f"Python {sys.version}"
    assert not (home / "cache").exists()  # Nothing was downloaded.
