"""Tests for the error that is reported when a package requires a different Python version."""

from __future__ import annotations

import sys

import pytest

from builder.plan.source import LockSource
from builder.source.lock_files import python
from builder.source.lock_files.interpreter import Interpreter
from builder.source.lock_files.locked import LockFetch
from builder.source.lock_files.python import check_python_conflict
from builder.source.lock_files.python_formats.package import LockedPackage
from builder.source.scheme import FetchContext
from steadlib.errors import PlanError, UnavailableError

PIP_OUTPUT = """\
ERROR: Ignored the following versions that require a different python version: 6.0 Requires-Python >=3.12; 6.1 Requires-Python >=3.13
ERROR: Could not find a version that satisfies the requirement {wanted} (from versions: 4.2, 5.2)
ERROR: No matching distribution found for {wanted}
"""  # noqa: E501
UV_OUTPUT = (
    "  Because the requested Python version (>=3.11) does not satisfy Python>=3.12 and django==6.0 "
    "depends on Python>=3.12, we can"
)


@pytest.mark.parametrize(
    ("output", "message"),
    [
        (
            PIP_OUTPUT.format(wanted="Django==6.0"),
            "Django 6.0 requires Python >=3.12, but the build uses 3.11.2",
        ),
        (
            PIP_OUTPUT.format(wanted="Django>=6"),
            "Django 6.1 requires Python >=3.13, but the build uses 3.11.2",
        ),
        (UV_OUTPUT, "django 6.0 requires Python >=3.12, but the build uses 3.11.2"),
    ],
)
def test_error_reports_the_python_required_by_the_requested_release(
    output: str, message: str
) -> None:
    with pytest.raises(PlanError) as error:
        check_python_conflict(output, local_version="3.11.2")
    assert str(error.value) == message


def test_unrelated_failures_are_not_reported_as_python_conflicts() -> None:
    """This holds even if other releases of the package require a different Python."""
    check_python_conflict(
        "ERROR: No matching distribution found for djangoo", local_version="3.11.2"
    )
    check_python_conflict(PIP_OUTPUT.format(wanted="Django==5.1"), local_version="3.11.2")


@pytest.fixture
def lock(tmp_path):
    (tmp_path / "python3").symlink_to(sys.executable)
    return LockFetch(
        source=LockSource(path="requirements.txt"),
        lock_file=tmp_path / "requirements.txt",
        output_dir=tmp_path,
        work_dir=tmp_path,
        context=FetchContext(plan_dir=tmp_path, cache=tmp_path, environ={"PATH": str(tmp_path)}),
    )


@pytest.fixture
def pip_without_multidict(monkeypatch, lock):
    """Simulate a pip that also lists Django's ignored releases if Django is requested."""

    def run_tool(argv, **_options):
        wanted = lock.lock_file.read_text() if "--requirement" in argv else argv[-1]
        output = PIP_OUTPUT.format(wanted="multidict==6.0")
        if "django" not in wanted:
            output = output.partition("\n")[2]  # Drop the line about Django's ignored releases.
        exit_code = 1 if "multidict" in wanted else 0
        return exit_code, output

    monkeypatch.setattr(python, "run_tool", run_tool)


def test_a_fetch_ignores_the_releases_of_other_packages(pip_without_multidict, lock, monkeypatch):
    """Django 6.0 needs a newer Python, but multidict 6.0 only lacks a wheel and gets its sdist."""
    sources = []
    monkeypatch.setattr(python, "fetch_sdist", lambda package, _lock: sources.append(package.name))
    packages = [
        LockedPackage(name=name, version=version, hashes=("sha256:0",))
        for name, version in (("django", "4.2"), ("multidict", "6.0"))
    ]
    target = Interpreter(markers={"python_full_version": "3.11.2"}, program=None)
    python.download(packages, (), target, lock)
    assert sources == ["multidict"]


def test_locking_ignores_the_releases_of_other_packages(pip_without_multidict, lock):
    lock.lock_file.write_text("django\nmultidict==6.0\n")
    with pytest.raises(UnavailableError) as error:
        python.pin(lock.lock_file, lock.context)
    assert ">=3.12" not in error.value.cause


@pytest.mark.slow
def test_a_python_that_is_too_old_for_our_pip_uses_its_own(lock, tmp_path):
    """The fake Python exits with 0 only if it is called with `-m pip`."""
    program = tmp_path / "python3.9"
    program.write_text('#!/bin/sh\ncase "$*" in *"-m pip "*) exit 0;; esac\nexit 1\n')
    program.chmod(0o755)
    target = Interpreter(markers={"python_full_version": "3.9.18"}, program=str(program))
    assert python.run_pip(["--version"], target, lock)[0] == 0
