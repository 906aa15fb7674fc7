"""Tests that a cross build installs the Python and npm packages of the target architecture.

A `Workshop` builds and installs packages in a temporary Stead root directory.

`thing=` names the input in error messages.
"""

from __future__ import annotations

import json
import os
import subprocess
import tarfile
from dataclasses import replace
from pathlib import Path

import pytest

from builder.build import Built
from builder.execution.cross_compilation.core.toolchain import ARCHITECTURES
from hart.artifact import read_header
from steadlib.errors import ConflictError, NotFoundError
from tests.support.builder.npm_project import PLAN as NPM_PLAN
from tests.support.builder.package_managers import needs_npm
from tests.support.builder.python_project import PIP_STEP_PLAN, PLAN, add_wheel, make_pip_environ
from tests.support.builder.targets import FOREIGN_TARGET
from tests.support.builder.workshop import Workshop


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    cross_workshop = Workshop(tmp_path)
    cross_workshop.options = replace(cross_workshop.options, target=FOREIGN_TARGET)
    return cross_workshop


def add_native_wheel(index: Path, machine: str) -> str:
    """Add a wheel for one architecture to the index, and return its hashed requirement."""
    requirement = add_wheel(index, "native", code=f"MACHINE = {machine!r}")
    (index / "native-1.0-py3-none-any.whl").rename(
        index / f"native-1.0-py3-none-manylinux2014_{machine}.whl"
    )
    return requirement


def list_packaged_files(built: Built) -> set[str]:
    """Return the last two components of each path in the artifact."""
    with built.path.open("rb") as stream:
        stream.seek(read_header(stream, thing="").payload_offset)
        with tarfile.open(fileobj=stream, mode="r:xz") as archive:
            return {"/".join(name.split("/")[-2:]) for name in archive.getnames()}


@pytest.mark.slow
@pytest.mark.parametrize(
    "plan",
    [
        PLAN,
        pytest.param(
            PIP_STEP_PLAN.replace('--no-deps "$plan_dir"', '-r "$sources/python.txt"'),
        ),
    ],
)
def test_python_wheels_match_the_target(workshop: Workshop, plan: str) -> None:
    index = workshop.base / "index"
    hashes = [
        add_native_wheel(index, machine.python).partition(" ")[2]
        for machine in ARCHITECTURES.values()
    ]
    plan_dir = workshop.plan(plan, requirements_dot_txt=f"native==1.0 {' '.join(hashes)}\n")
    built = workshop.build(plan_dir, environ=make_pip_environ(index))
    assert "lib/native.py" in list_packaged_files(built)
    fetched = next((workshop.root.sources / "locked").glob("*/native-*"))
    assert fetched.name.endswith(f"_{ARCHITECTURES[FOREIGN_TARGET].python}.whl")


@pytest.mark.slow
def test_missing_wheel_for_the_target_is_reported(workshop: Workshop) -> None:
    index = workshop.base / "index"
    host_architecture = next(
        machine for target, machine in ARCHITECTURES.items() if target != FOREIGN_TARGET
    )
    plan_dir = workshop.plan(
        PLAN, requirements_dot_txt=f"{add_native_wheel(index, host_architecture.python)}\n"
    )
    with pytest.raises(NotFoundError, match=f"native==1.0 has no wheel for {FOREIGN_TARGET}"):
        workshop.build(plan_dir, environ=make_pip_environ(index))


def test_packaging_the_host_interpreter_is_rejected(workshop: Workshop) -> None:
    plan_dir = workshop.plan(
        PLAN.replace('into = "lib"', 'into = "lib"\n    interpreter = true'),
        requirements_dot_txt="",
    )
    with pytest.raises(
        ConflictError,
        match=f"cannot package this host's Python when cross-compiling for {FOREIGN_TARGET}",
    ):
        workshop.build(plan_dir)


@needs_npm
@pytest.mark.network
def test_npm_packages_match_the_target(workshop: Workshop) -> None:
    names = {
        f"@msgpackr-extract/msgpackr-extract-linux-{machine.node}": "3.0.3"
        for machine in ARCHITECTURES.values()
    }
    plan_dir = workshop.plan(
        NPM_PLAN,
        package_dot_json=json.dumps(
            {"name": "shop", "version": "1.0.0", "optionalDependencies": names}
        ),
    )
    subprocess.run(
        ["npm", "install", "--package-lock-only", "--ignore-scripts", "--no-audit"],
        cwd=plan_dir,
        capture_output=True,
        check=True,
    )
    built = workshop.build(
        plan_dir, environ=dict(os.environ) | {"npm_config_cache": str(workshop.base / "cache")}
    )
    native_modules = {
        name.split("/")[0]
        for name in list_packaged_files(built)
        if name.startswith("msgpackr-extract-linux-")
    }
    assert native_modules == {f"msgpackr-extract-linux-{ARCHITECTURES[FOREIGN_TARGET].node}"}
