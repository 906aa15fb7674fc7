"""Programs that import a module where an earlier release had it. Which names they find there is in
tests/released.
"""

import importlib
import subprocess
import sys

from hart.former_paths import resolve_moved_module

from steadlib.moved_modules import MOVED, MOVED_PACKAGES
from tests.support.paths import PROJECT


def test_a_former_path_gives_the_module_itself():
    """Not a copy: an error that is raised by one is caught by the other; and the module still knows
    where it is.
    """
    for former in MOVED:
        present = resolve_moved_module(former)
        module = importlib.import_module(present)
        assert importlib.import_module(former) is module
        assert module.__name__ == module.__spec__.name == present


def test_no_module_is_at_a_former_path():
    """Else two would have one name."""
    for former in [*MOVED, *MOVED_PACKAGES]:
        module = PROJECT.joinpath(*former.split("."))
        assert [
            path for path in (module / "__init__.py", module.with_suffix(".py")) if path.exists()
        ] == []


def test_all_modules_of_a_folder_have_moved_with_it():
    for former in MOVED_PACKAGES:
        present = resolve_moved_module(former)
        # It was dissolved, and its modules have rows of their own.
        if MOVED_PACKAGES[former] in MOVED:
            continue
        folder = PROJECT.joinpath(*present.split("."))
        for file in folder.rglob("*.py"):
            inside = "".join(
                f".{part}"
                for part in file.relative_to(folder).with_suffix("").parts
                if part != "__init__"
            )
            assert resolve_moved_module(former + inside) == present + inside
            assert importlib.import_module(former + inside) is importlib.import_module(
                present + inside
            )
    assert resolve_moved_module("supervisor.awsome") == ""


def test_a_program_can_be_started_by_its_former_path():
    """User data of hosts that were set up by an earlier release calls one."""
    found = subprocess.run(
        [sys.executable, "-m", "supervisor.aws.depot_key"],
        cwd=PROJECT,
        capture_output=True,
        text=True,
        check=False,
    )
    # it reads its arguments
    assert found.stderr.strip().endswith("IndexError: list index out of range")
