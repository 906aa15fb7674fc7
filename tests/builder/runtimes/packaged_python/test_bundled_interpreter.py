"""Tests for `interpreter = true`, which bundles a Python interpreter into a package."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from builder.plan.plan_toml import read_plan
from steadlib.errors import PlanError
from tests.support.builder.shared_caches import create_fast_workshop

PLAN = """
    [package]
    name = "shop"
    version = "1"
    [[source]]
    lock = "requirements.txt"
    into = "lib"
    interpreter = true
    [steps]
    install = 'cp -R lib "$out/"'
    [environment.set]
    PYTHONPATH = "$prefix/lib"
    """
WAITRESS = (
    "waitress==3.0.2 "
    "--hash=sha256:c56d67fd6e87c2ee598b76abdd4e96cfad1f24cacdea5078d382b1f9d7b5ed2e\n"
)


@pytest.mark.network
@pytest.mark.timeout(600)
def test_package_uses_its_bundled_interpreter(tmp_path: Path) -> None:
    """Libraries and bytecode load from the installed package.

    The interpreter is not added to the PATH of other packages.
    """
    workshop = create_fast_workshop(tmp_path)
    built = workshop.build(
        workshop.plan(PLAN, requirements_dot_txt=WAITRESS), environ=dict(os.environ)
    )
    package = workshop.install(built)
    assert package.metadata.path == ()
    assert package.metadata.runtime_path == (f"{package.path}/python/bin",)
    environ = {
        "PATH": ":".join(package.metadata.runtime_path),
        **package.metadata.runtime_environment,
    }
    code = (
        "import ssl, sqlite3, sys, waitress; "
        "print(sys.prefix, waitress.__file__, ssl.__spec__.cached)"
    )
    paths = subprocess.run(
        [
            "/usr/bin/env",
            "-i",
            *(f"{name}={value}" for name, value in environ.items()),
            "python3",
            "-c",
            code,
        ],
        capture_output=True,
        text=True,
        check=True,
    ).stdout.split()
    assert paths[:2] == [f"{package.path}/python", f"{package.path}/lib/waitress/__init__.py"]
    assert Path(paths[2]).is_file()


def test_interpreter_option_requires_a_python_lock_file() -> None:
    text = (
        '[package]\nname = "shop"\nversion = "1"\n[[source]]\nlock = "package-lock.json"\n'
        "interpreter = true\n"
    )
    with pytest.raises(PlanError, match="requires a Python lock file"):
        read_plan(text, thing="plan.toml")
