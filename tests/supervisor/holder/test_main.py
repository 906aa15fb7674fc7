"""Tests for the arguments, lock file and imports of the holder, the parent process of all
services.
"""

from __future__ import annotations

import os
import resource
import subprocess
import sys
from pathlib import Path

import pytest

from steadlib.errors import UsageError
from supervisor.base.control import client
from supervisor.holder.main import acquire_lock, parse_arguments
from tests.support.disks import fill_disk, small_disk
from tests.support.paths import PROJECT


@pytest.mark.parametrize("supervisor", [["/bin/sup", "run", "[x"], ['["/bin/sup", "run", "[x"]']])
def test_supervisor_command_accepts_arguments_or_a_json_list(supervisor: list[str]) -> None:
    assert parse_arguments(["--state", "/s", "--supervisor", *supervisor]) == (
        "/s",
        ["/bin/sup", "run", "[x"],
    )


@pytest.mark.parametrize(
    "argv",
    [
        [],
        ["--state", "/s"],
        ["--state", "/s", "--supervisor"],
        ["--state", "/s", "--supervisor", "sup"],  # The path is not absolute.
        ["--state", "/s", "--supervisor", "[1]"],
    ],
)
def test_invalid_arguments_raise_usage_error(argv: list[str]) -> None:
    with pytest.raises(UsageError):
        parse_arguments(argv)


def test_lock_file_contains_the_owner_pid_or_is_empty(tmp_path: Path) -> None:
    """If the PID cannot be written, the stale PID is removed and the lock is still acquired."""
    lock = tmp_path / "LOCK"
    lock.write_text("4194303 and more\n")
    os.close(acquire_lock(str(tmp_path)))
    assert lock.read_text() == f"{os.getpid()}\n"
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, before[1]))
    try:
        fd = acquire_lock(str(tmp_path))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert lock.read_text() == ""
    assert client.is_locked_by_holder(tmp_path)
    os.close(fd)


@pytest.mark.slow
def test_a_holder_starts_on_a_full_disk(tmp_path: Path) -> None:
    """The lock file must reuse the disk block that the previous holder allocated."""
    with small_disk(tmp_path / "disk", "128k") as disk:
        os.close(acquire_lock(str(disk)))
        fill_disk(disk / "hog")
        os.close(acquire_lock(str(disk)))
        assert (disk / "LOCK").read_text() == f"{os.getpid()}\n"


def test_holder_imports_only_lightweight_standard_modules() -> None:
    """The holder's memory footprint must stay small."""
    script = (
        "import sys; sys.path.insert(0, sys.argv[1]); import supervisor.holder.main; "
        "print(*{m.split('.')[0] for m in sys.modules})"
    )
    project = PROJECT
    result = subprocess.run(
        [sys.executable, "-I", "-S", "-c", script, project],
        capture_output=True,
        text=True,
        check=True,
    )
    # Since Python 3.14, ctypes imports threading.
    loaded = set(result.stdout.split()) - ({"threading"} if sys.version_info >= (3, 14) else set())
    assert not loaded & {
        "asyncio",
        "ssl",
        "_ssl",
        "hashlib",
        "subprocess",
        "threading",
        "pathlib",
        "logging",
        "argparse",
    }
    assert loaded - set(sys.stdlib_module_names) <= {"supervisor", "steadlib", "__main__"}
