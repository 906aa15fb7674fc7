"""Build steps can call pip in the packaged Python, whichever Python the host has."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from builder.plan.model import StepTexts
from builder.runtimes.included.pip import is_called_by
from tests.support.builder.shared_caches import create_fast_workshop

APPLICATION = """
    [package]
    name = "{name}"
    version = "1"
    deps = ["included/python"]
    [build]
    network = false
    [steps]
    install = '{step} >"$out/output"'
    """
PYTHON_WITHOUT_PIP = """
    [package]
    name = "python"
    version = "{version}"
    bin_dirs = ["bin"]
    [steps]
    install = '''
    mkdir "$out/bin"
    printf '#!/bin/sh\\nexit 1\\n' >"$out/bin/python3"
    chmod +x "$out/bin/python3"
    '''
    """


@pytest.mark.parametrize(
    ("step", "calls_pip"),
    [
        ("python3 -mpip install .", True),
        ("cd app && python -m pip install .", True),
        ("python3.11 -m  pip --version", True),
        (".venv/bin/python -m pip install .", False),
        ("python3 -m pipeline", False),
        ("# python3 -m pip install .", False),
    ],
)
def test_steps_that_call_pip_are_recognised(step: str, calls_pip: bool) -> None:
    assert is_called_by(StepTexts(build=f"true\n{step}")) is calls_pip


@pytest.mark.slow
@pytest.mark.network
@pytest.mark.timeout(600)
def test_a_package_without_pip_is_replaced(tmp_path: Path) -> None:
    """An application that needs no pip keeps its runtime."""
    workshop, environ = create_fast_workshop(tmp_path), {**os.environ, "PATH": "/usr/bin:/bin"}
    old_python = workshop.build(
        workshop.plan(PYTHON_WITHOUT_PIP.format(version="3.11.2"), name="python")
    )
    workshop.install(old_python)

    without_pip = workshop.build(
        workshop.plan(APPLICATION.format(name="blog", step="echo")), environ=environ
    )
    assert workshop.install(without_pip).metadata.deps == (old_python.ident,)

    # An application that calls pip gets a new Python package.
    plan = workshop.plan(APPLICATION.format(name="shop", step="python3 -mpip --version"))
    package = workshop.install(workshop.build(plan, environ=environ))
    (python,) = package.metadata.deps
    assert (
        f" from {workshop.root.path}/pkgs/acme/conda-python/"
        in (package.path / "output").read_text()
    )

    # The next such application reuses the new package.
    plan = workshop.plan(APPLICATION.format(name="wiki", step="python3 -mpip --version"))
    assert workshop.install(workshop.build(plan, environ=environ)).metadata.deps == (python,)
