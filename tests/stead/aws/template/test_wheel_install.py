"""Tests for the script that installs Python and Stead's wheel.

micromamba, Python and pip are stubs. The real curl reads micromamba's archive from a directory.
"""

import hashlib
import stat
import subprocess
import tarfile
import tomllib

import pytest

from stead.aws.template import wheel_install
from stead.aws.template.options import DEFAULT_INSTANCE_TYPES, Fleet
from tests.support.aws.fake_programs import write_executable
from tests.support.aws.fleets import WHEEL
from tests.support.paths import PROJECT

MICROMAMBA = """#!/bin/sh
echo "micromamba $*" >> log
mkdir -p stead/python/bin stead/python/ssl
cp python stead/python/bin/
"""
PYTHON = """#!/bin/sh
echo "python $*" >> log
mkdir -p "$3/bin"
cp pip "$3/bin/"
"""
# The first two calls fail.
PIP = """#!/bin/sh
echo "pip $*" >> log
[ "$(grep -c ^pip log)" -gt 2 ]
"""


@pytest.fixture
def host(tmp_path, monkeypatch):
    """Return a directory with the stubs, and pin the archive of the micromamba stub."""
    for name, text in (("micromamba", MICROMAMBA), ("python", PYTHON), ("pip", PIP)):
        write_executable(tmp_path / name, text)
    archive = tmp_path / "linux-64" / wheel_install.MICROMAMBA_FILE
    archive.parent.mkdir()
    with tarfile.open(archive, "w:bz2") as tar:
        tar.add(tmp_path / "micromamba", "bin/micromamba")
    sha256 = hashlib.sha256(archive.read_bytes()).hexdigest()
    monkeypatch.setattr(wheel_install, "get_channel_url", tmp_path.as_uri)
    monkeypatch.setitem(wheel_install.MICROMAMBA_PINS, "x86-64", ("linux-64", sha256))
    return tmp_path


def install(host):
    script = wheel_install.render_wheel_install(Fleet(wheel=WHEEL), "stead", extras=())
    command = ["sh", "-c", f"sleep() {{ :; }}\n{script}"]
    return subprocess.run(command, cwd=host, umask=0o022, check=False).returncode


def test_installation_retries_pip_and_is_idempotent(host):
    assert [install(host), install(host)] == [0, 0]
    micromamba_call, venv_call, *pip_calls = (host / "log").read_text().splitlines()
    assert micromamba_call.endswith(f"-c conda-forge python={wheel_install.PYTHON_SERIES}")
    assert venv_call == "python -m venv stead"
    # The first run needs three attempts, and the second run needs one.
    assert pip_calls == [f"pip install --quiet stead[aws] @ {WHEEL}"] * 4


def test_other_users_can_enter_the_installation(host):
    assert install(host) == 0
    assert stat.S_IMODE((host / "stead").stat().st_mode) == 0o755


def test_python_trusts_the_certificate_authorities_of_the_system(host):
    assert install(host) == 0
    ca_bundle = (host / "stead/python/ssl/cert.pem").readlink()
    assert str(ca_bundle) == Fleet(wheel=WHEEL).os_image.ca_bundle


def test_a_modified_micromamba_is_not_run(host):
    with tarfile.open(host / "linux-64" / wheel_install.MICROMAMBA_FILE, "w:bz2") as tar:
        tar.add(host / "python", "bin/micromamba")
    assert install(host) == 1
    assert not (host / "log").exists()


@pytest.mark.parametrize("arch", DEFAULT_INSTANCE_TYPES)
def test_each_architecture_gets_its_own_micromamba(arch):
    script = wheel_install.render_wheel_install(Fleet(wheel=WHEEL, arch=arch), "stead", extras=())
    assert ("/linux-aarch64/" in script) == (arch == "arm64")


def test_hosts_get_the_python_that_the_wheel_requires():
    project = tomllib.loads((PROJECT / "pyproject.toml").read_text())["project"]
    assert project["requires-python"] == f">={wheel_install.PYTHON_SERIES}"
