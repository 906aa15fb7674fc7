"""Tests that every module path of a release can be imported, and that Stead uses no former one.

tests/released checks the names that the public modules export.
"""

import json
import re
import subprocess
import sys
from functools import cache
from importlib import import_module

import pytest

from steadlib.compat.former_paths import PACKAGES, read_moved_modules
from tests.support.paths import PROJECT
from tests.support.released.surface import REMOVED_MODULES

MOVED = {
    former: current
    for package in PACKAGES
    for former, current in read_moved_modules(package).items()
}


@cache
def list_released_paths() -> set[str]:
    return {
        row["name"]
        for file in PROJECT.glob("tests/released/surface-*.jsonl")
        for row in map(json.loads, file.read_text().splitlines())
        if row["kind"] == "module" and row["name"] not in REMOVED_MODULES
    }


def is_current(module: str) -> bool:
    path = PROJECT.joinpath(*module.split("."))
    return path.with_suffix(".py").exists() or (path / "__init__.py").exists()


def run_python(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, *arguments], cwd=PROJECT, capture_output=True, text=True, check=False
    )


def test_every_released_path_can_be_imported():
    assert len(list_released_paths()) > 3000
    for path in sorted(list_released_paths()):
        import_module(path)


def test_former_path_imports_the_same_module_object():
    """A second copy would have distinct exception classes. The module keeps its current name."""
    packages = {path.rpartition(".")[0] for path in list_released_paths()}
    for former in sorted(MOVED.keys() - packages):
        module = import_module(MOVED[former])
        assert import_module(former) is module
        assert module.__name__ == module.__spec__.name == MOVED[former]


def test_each_entry_points_from_a_released_path_directly_to_a_current_module():
    assert MOVED.keys() - list_released_paths() == set()
    assert [former for former in MOVED if is_current(former)] == []
    successors = set(MOVED.values()) - sys.stdlib_module_names
    assert [current for current in successors if not is_current(current)] == []


@pytest.mark.parametrize(
    "statement",
    [
        "from steadlib.timing import schedule",
        "import hart.clouds.aws.errors",
        "from supervisor.spec.spec import ServiceSpec",
    ],
)
def test_first_import_of_a_program_can_name_a_package_that_is_gone(statement):
    result = run_python("-c", statement)
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize("path", ["supervisor.aw", "supervisor.awsome", "supervisor.aws.missing"])
def test_path_of_no_release_is_not_found(path):
    with pytest.raises(ModuleNotFoundError):
        import_module(path)


@pytest.mark.parametrize("path", ["supervisor.aws.depot_key", "supervisor.clouds.aws.depot_key"])
def test_a_program_can_be_started_by_its_former_path(path):
    """The EC2 user data written by earlier releases runs this module."""
    # The missing argument error proves that the module ran.
    assert run_python("-m", path).stderr.strip().endswith("IndexError: list index out of range")


FROM_IMPORT = re.compile(r"from ([\w.]+) import (\([^)]*\)|.*)")
# A quoted name with only one dot, such as "supervisor.lock", is usually a file.
NAMED_MODULE = re.compile(r"""(?:import |-m |"-m",\s+"|import_module\("|"(?=\w+\.\w+\.))([\w.]+)""")


def find_module_paths(text: str) -> set[str]:
    paths = set(NAMED_MODULE.findall(text))
    for package, names in FROM_IMPORT.findall(text):
        paths |= {package, *(f"{package}.{name}" for name in re.findall(r"\w+", names))}
    return paths


def test_stead_uses_no_former_path():
    former_paths = {path for path in list_released_paths() if not is_current(path)}
    for planted in (
        "from hart import console",
        "import hart.aws",
        "retry {python} -m supervisor.aws.depot_key",
        'HANDLERS = ("supervisor.aws.depot_key",)',
    ):
        assert find_module_paths(planted) & former_paths
    files = [file for name in (*PACKAGES, "benchmarks") for file in PROJECT.glob(f"{name}/**/*.py")]
    files += [PROJECT / "Makefile", *PROJECT.glob("plans/*/plan.toml")]
    assert {
        file: used for file in files if (used := find_module_paths(file.read_text()) & former_paths)
    } == {
        # The depot's script must also run with the archives of earlier releases.
        PROJECT / "stead/aws/template/volumes.py": {"supervisor.clouds.aws.depot_instance"},
        PROJECT / "stead/aws/template/depot_user_data.py": {
            "supervisor.aws.depot_key",
            "supervisor.clouds.aws.depot_instance",
        },
    }
