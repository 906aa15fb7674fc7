"""Lock files for another machine: its own compiled packages are fetched and installed."""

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
from tests.support.builder.python_project import PLAN, STEP, pip, wheel
from tests.support.builder.targets import OTHER
from tests.support.builder.workshop import Workshop


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    made = Workshop(tmp_path)
    made.options = replace(made.options, target=OTHER)
    return made


def compiled(index: Path, machine: str) -> str:
    """A compiled package for one machine, as a requirement with its hash."""
    found = wheel(index, "native", code=f"MACHINE = {machine!r}")
    (index / "native-1.0-py3-none-any.whl").rename(
        index / f"native-1.0-py3-none-manylinux2014_{machine}.whl"
    )
    return found


def files(built: Built) -> set[str]:
    """The files of a package, by their last two parts."""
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
            STEP.replace('--no-deps "$plan_dir"', '-r "$sources/python.txt"'),
        ),
    ],
)
def test_python_packages_are_those_of_the_target(workshop: Workshop, plan: str) -> None:
    index = workshop.base / "index"
    hashes = [
        compiled(index, machine.python).partition(" ")[2] for machine in ARCHITECTURES.values()
    ]
    folder = workshop.plan(plan, requirements_dot_txt=f"native==1.0 {' '.join(hashes)}\n")
    built = workshop.build(folder, environ=pip(index))
    assert "lib/native.py" in files(built)
    fetched = next((workshop.root.sources / "locked").glob("*/native-*"))
    assert fetched.name.endswith(f"_{ARCHITECTURES[OTHER].python}.whl")


@pytest.mark.slow
def test_a_package_without_a_wheel_for_the_target_is_named(workshop: Workshop) -> None:
    index = workshop.base / "index"
    here = next(machine for target, machine in ARCHITECTURES.items() if target != OTHER)
    folder = workshop.plan(PLAN, requirements_dot_txt=f"{compiled(index, here.python)}\n")
    with pytest.raises(NotFoundError, match=f"native==1.0 has no wheel for {OTHER}"):
        workshop.build(folder, environ=pip(index))


def test_the_interpreter_of_this_host_is_refused(workshop: Workshop) -> None:
    folder = workshop.plan(
        PLAN.replace('into = "lib"', 'into = "lib"\n    interpreter = true'),
        requirements_dot_txt="",
    )
    with pytest.raises(
        ConflictError, match=f"cannot package this host's Python when cross-compiling for {OTHER}"
    ):
        workshop.build(folder)


@needs_npm
@pytest.mark.network
def test_npm_packages_are_those_of_the_target(workshop: Workshop) -> None:
    names = {
        f"@msgpackr-extract/msgpackr-extract-linux-{machine.node}": "3.0.3"
        for machine in ARCHITECTURES.values()
    }
    folder = workshop.plan(
        NPM_PLAN,
        package_dot_json=json.dumps(
            {"name": "shop", "version": "1.0.0", "optionalDependencies": names}
        ),
    )
    subprocess.run(
        ["npm", "install", "--package-lock-only", "--ignore-scripts", "--no-audit"],
        cwd=folder,
        capture_output=True,
        check=True,
    )
    built = workshop.build(
        folder, environ=dict(os.environ) | {"npm_config_cache": str(workshop.base / "cache")}
    )
    found = {
        name.split("/")[0] for name in files(built) if name.startswith("msgpackr-extract-linux-")
    }
    assert found == {f"msgpackr-extract-linux-{ARCHITECTURES[OTHER].node}"}
