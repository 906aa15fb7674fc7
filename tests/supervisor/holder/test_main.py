"""The holder's command line, and what it loads."""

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
from tests.support.disks import fill, small_disk
from tests.support.paths import PROJECT


@pytest.mark.parametrize("supervisor", [["/bin/sup", "run", "[x"], ['["/bin/sup", "run", "[x"]']])
def test_the_supervisor_is_given_as_words_or_as_one_json_list(supervisor: list[str]) -> None:
    """Both forms mean the same."""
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
        ["--state", "/s", "--supervisor", "sup"],
        ["--state", "/s", "--supervisor", "[1]"],
    ],
)
def test_anything_else_is_a_usage_error(argv: list[str]) -> None:
    """Exit code 2, not a traceback."""
    with pytest.raises(UsageError):
        parse_arguments(argv)


def test_the_lock_has_the_pid_of_who_holds_it_or_none(tmp_path: Path) -> None:
    """A full disk has the room for it where the old one was. Where it has not, no wrong one stays,
    and the lock counts all the same.
    """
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
    """The lock file has a block from the last holder, and must keep it."""
    with small_disk(tmp_path / "disk", "128k") as disk:
        os.close(acquire_lock(str(disk)))
        fill(disk / "hog")
        os.close(acquire_lock(str(disk)))
        assert (disk / "LOCK").read_text() == f"{os.getpid()}\n"


def test_the_holder_loads_the_standard_library_and_nothing_heavy_of_it() -> None:
    """It must stay small: no asyncio, no TLS, no subprocess, no package of others."""
    script = (
        "import sys; sys.path.insert(0, sys.argv[1]); import supervisor.holder.main; "
        "print(*{m.split('.')[0] for m in sys.modules})"
    )
    project = PROJECT
    done = subprocess.run(
        [sys.executable, "-I", "-S", "-c", script, project],
        capture_output=True,
        text=True,
        check=True,
    )
    # its ctypes loads that
    loaded = set(done.stdout.split()) - ({"threading"} if sys.version_info >= (3, 14) else set())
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
