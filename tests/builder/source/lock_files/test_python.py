"""Tests for fetching locked Python packages, mostly from a local directory used as the index."""

from __future__ import annotations

import codecs
import hashlib
import io
import os
import tarfile
from pathlib import Path

import pytest

from builder.source.lock_files import interpreter
from builder.source.lock_files.python import removing_build_dirs
from steadlib.errors import PlanError, SteadError, TrustError, UnavailableError
from tests.support.builder.python_project import PIP_STEP_PLAN, PLAN, add_wheel, make_pip_environ
from tests.support.builder.workshop import RELEASE, Workshop

WAITRESS = (
    "waitress==3.0.2 "
    "--hash=sha256:c56d67fd6e87c2ee598b76abdd4e96cfad1f24cacdea5078d382b1f9d7b5ed2e\n"
)


@pytest.mark.slow
def test_packages_are_installed_into_the_sources(tmp_path: Path) -> None:
    """A second build uses the cache, and a checksum mismatch raises TrustError."""
    workshop, index = Workshop(tmp_path), tmp_path / "index"
    folder = workshop.plan(PLAN)
    lock, text = (
        folder / "requirements.txt",
        f"{add_wheel(index, 'alpha')}\n{add_wheel(index, 'beta', script=True)}\n",
    )
    # Use a byte order mark and CRLF, as Windows editors do.
    lock.write_bytes(codecs.BOM_UTF8 + text.replace("\n", "\r\n").encode())
    installed = (
        workshop.install(workshop.build(folder, environ=make_pip_environ(index))).path / "lib"
    )
    assert {"alpha.py", "beta.py"} <= {path.name for path in installed.iterdir()}
    (bytecode,) = installed.glob("__pycache__/alpha.*.pyc")
    assert str(tmp_path).encode() not in bytecode.read_bytes()
    assert (installed / "bin/beta").read_text().startswith("#!/usr/bin/env python3\n")
    workshop.build(
        folder, environ=make_pip_environ(tmp_path / "gone"), release=str(int(RELEASE) + 1)
    )
    lock.write_text(f"alpha==1.0 --hash=sha256:{'0' * 64}\n")
    with pytest.raises(
        TrustError, match=r"checksum mismatch for these packages:\n  alpha==1.0: got [0-9a-f]{64}"
    ):
        workshop.build(folder, environ=make_pip_environ(index), release=str(int(RELEASE) + 2))


@pytest.mark.slow
def test_package_missing_from_the_index_is_reported(tmp_path: Path) -> None:
    workshop, index = Workshop(tmp_path), tmp_path / "index"
    add_wheel(index, "alpha")
    folder = workshop.plan(PLAN, requirements_dot_txt=f"alpha==2.0 --hash=sha256:{'0' * 64}\n")
    with pytest.raises(UnavailableError, match=r"pip cannot find alpha==2.0"):
        workshop.build(folder, environ=make_pip_environ(index))


def test_all_missing_hashes_are_reported_at_once(tmp_path: Path) -> None:
    """The error suggests the command that adds the hashes."""
    workshop = Workshop(tmp_path)
    folder = workshop.plan(PLAN, requirements_dot_txt="alpha==1.0\nbeta>=1\n")
    with pytest.raises(
        PlanError, match=r"no hash for 2 of 2 packages:\n  alpha==1.0\n  beta"
    ) as caught:
        workshop.build(folder, environ=make_pip_environ(tmp_path))
    assert caught.value.next == f"stead plan pin {folder}"


@pytest.mark.slow
def test_another_python_can_be_chosen(tmp_path: Path) -> None:
    """Packages can be selected for a Python version that is not installed, such as 3.99.

    A version without a patch number means patch 0, and None selects the Python on PATH.
    """
    missing = interpreter.find_interpreter("3.99", os.environ["PATH"], tmp_path)
    assert missing.program is None
    assert missing.pip_options == ["--python-version", "3.99.0"]
    local = interpreter.find_interpreter(None, os.environ["PATH"], tmp_path)
    minor_version = local.markers["python_version"]
    assert (
        interpreter.find_interpreter(minor_version, os.environ["PATH"], tmp_path).markers[
            "python_full_version"
        ]
        == f"{minor_version}.0"
    )
    with pytest.raises(SteadError, match="not on PATH"):
        interpreter.find_interpreter(None, str(tmp_path), tmp_path)


@pytest.mark.network
def test_packages_come_from_the_package_index(tmp_path: Path) -> None:
    """The real index is reached through the user's pip configuration."""
    workshop = Workshop(tmp_path)
    built = workshop.build(
        workshop.plan(PLAN, requirements_dot_txt=WAITRESS), environ=dict(os.environ)
    )
    assert (workshop.install(built).path / "lib/waitress/__init__.py").is_file()


BACKEND = """
import pathlib, zipfile

def build_wheel(directory, config_settings=None, metadata_directory=None):
    name = "{0}-1.0-py3-none-any.whl".format(pathlib.Path("NAME").read_text().strip())
    package = name.partition("-")[0]
    with zipfile.ZipFile(pathlib.Path(directory, name), "w") as archive:
        archive.writestr(f"{package}.py", "BUILT = True")
        about = f"{package}-1.0.dist-info"
        archive.writestr(f"{about}/METADATA", f"Metadata-Version: 2.1\\nName: {package}\\nVersion: 1.0\\n")
        archive.writestr(f"{about}/WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n")
        archive.writestr(f"{about}/RECORD", "")
    return name
"""  # noqa: E501
BUILD_SYSTEM = '[build-system]\nrequires = ["backend"]\nbuild-backend = "backend"\n'


def add_sdist(index: Path, name: str) -> str:
    """Add an sdist to the index and return its requirement line, with the hash."""
    file = index / f"{name}-1.0.tar.gz"
    with tarfile.open(file, "w:gz") as archive:
        for path, text in {
            "pyproject.toml": BUILD_SYSTEM,
            "NAME": name,
            "PKG-INFO": f"Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\n",
        }.items():
            member = tarfile.TarInfo(f"{name}-1.0/{path}")
            member.size = len(text)
            archive.addfile(member, io.BytesIO(text.encode()))
    return f"{name}==1.0 --hash=sha256:{hashlib.sha256(file.read_bytes()).hexdigest()}"


@pytest.mark.slow
def test_steps_build_the_application_and_packages_without_a_wheel(tmp_path: Path) -> None:
    """The build backend is fetched too, but is not included in the package."""
    workshop, index = Workshop(tmp_path), tmp_path / "index"
    add_wheel(index, "backend", code=BACKEND)
    folder = workshop.plan(
        PIP_STEP_PLAN, requirements_dot_txt=add_sdist(index, "gamma"), NAME="shop"
    )
    (folder / "pyproject.toml").write_text(BUILD_SYSTEM)
    installed = workshop.install(workshop.build(folder, environ=make_pip_environ(index))).path
    assert {path.name for path in (installed / "lib").glob("*.py")} == {"gamma.py", "shop.py"}


def test_directories_created_by_the_build_backend_are_removed(tmp_path: Path) -> None:
    """The backend runs to compute dynamic dependencies. Existing directories are kept."""
    (tmp_path / "build").mkdir()
    (tmp_path / "src").mkdir()
    with removing_build_dirs(tmp_path):
        (tmp_path / "build" / "own.txt").touch()
        (tmp_path / "shop.egg-info").mkdir()
        (tmp_path / "src" / "shop.egg-info").mkdir()
    assert sorted(str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*")) == [
        "build",
        "build/own.txt",
        "src",
    ]
