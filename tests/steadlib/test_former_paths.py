"""Tests that moved modules can still be imported from their paths in earlier releases.

tests/released checks the names that those modules export.
"""

import importlib
import subprocess
import sys

from hart.former_paths import resolve_moved_module

from steadlib.moved_modules import MOVED, MOVED_PACKAGES
from tests.support.paths import PROJECT


def test_former_path_imports_the_same_module_object():
    """A second copy would have distinct exception classes. The module keeps its current name."""
    for former in MOVED:
        current = resolve_moved_module(former)
        module = importlib.import_module(current)
        assert importlib.import_module(former) is module
        assert module.__name__ == module.__spec__.name == current


def test_no_module_is_at_a_former_path():
    """Otherwise two modules would share one name."""
    for former in [*MOVED, *MOVED_PACKAGES]:
        module = PROJECT.joinpath(*former.split("."))
        assert [
            path for path in (module / "__init__.py", module.with_suffix(".py")) if path.exists()
        ] == []


def test_submodules_of_a_moved_package_are_aliased():
    for former in MOVED_PACKAGES:
        current = resolve_moved_module(former)
        # This package was split up, and its modules have their own entries.
        if MOVED_PACKAGES[former] in MOVED:
            continue
        package_dir = PROJECT.joinpath(*current.split("."))
        for file in package_dir.rglob("*.py"):
            suffix = "".join(
                f".{part}"
                for part in file.relative_to(package_dir).with_suffix("").parts
                if part != "__init__"
            )
            assert resolve_moved_module(former + suffix) == current + suffix
            assert importlib.import_module(former + suffix) is importlib.import_module(
                current + suffix
            )
    # This name merely starts like the moved package supervisor.aws.
    assert resolve_moved_module("supervisor.awsome") == ""


def test_a_program_can_be_started_by_its_former_path():
    """The EC2 user data written by earlier releases runs this module."""
    result = subprocess.run(
        [sys.executable, "-m", "supervisor.aws.depot_key"],
        cwd=PROJECT,
        capture_output=True,
        text=True,
        check=False,
    )
    # The missing argument error proves that the module ran.
    assert result.stderr.strip().endswith("IndexError: list index out of range")
