"""The working directory of a build: whose it is, and what stays of it."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from builder.execution.builddir import TRASH_DIR
from hart.ident import Ident
from steadlib.errors import ConflictError
from tests.support.builder.workshop import RELEASE, Workshop
from tests.support.waiting import until

TINY = """
    [package]
    name = "tiny"
    version = "1.0"
    [steps]
    install = 'mkdir -p "$out/share"; echo hello >"$out/share/x"'
"""


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    return Workshop(tmp_path)


def test_one_build_at_a_time_for_one_release(workshop: Workshop) -> None:
    """The second process is told so; a killed build's lock is free."""

    ident = Ident("acme", "tiny", "1.0", RELEASE)
    lines = (
        "import sys",
        "from pathlib import Path",
        "from builder.execution.builddir import claimed",
        "from hart.ident import Ident",
        "from hart.root import Root",
        "with claimed(Root(Path(sys.argv[1])), Ident.parse_full(sys.argv[2])):",
        "    print('held', flush=True)",
        "    sys.stdin.read()",
    )
    program = "\n".join(lines)
    holder = subprocess.Popen(
        [sys.executable, "-c", program, str(workshop.root.path), str(ident)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    assert holder.stdout is not None
    assert holder.stdout.readline() == b"held\n"
    with pytest.raises(ConflictError, match="already running"):
        workshop.build(workshop.plan(TINY))
    holder.kill()
    holder.communicate()
    assert workshop.build(workshop.plan(TINY)).ident == ident


def test_a_build_in_a_hurry_does_not_wait_until_its_files_are_gone(workshop: Workshop) -> None:
    """A thread removes them; the next build finds its directory free."""
    before = set(threading.enumerate())
    built = workshop.build(workshop.plan(TINY), hurry=True)
    for thread in [each for each in set(threading.enumerate()) - before if not each.daemon]:
        thread.join(60)
    assert built.logs is not None
    assert [path.name for path in built.logs.parent.iterdir()] == ["logs"]


def test_the_next_build_removes_what_a_killed_one_was_still_removing(workshop: Workshop) -> None:
    workshop.build(workshop.plan(TINY))
    left = workshop.root.path / "cache/build" / f"tiny-{RELEASE}" / TRASH_DIR / "work/file"
    left.parent.mkdir(parents=True)
    left.touch()
    workshop.build(workshop.plan(TINY), release=str(int(RELEASE) + 1))
    assert [path.name for path in left.parents[2].iterdir()] == ["logs"]


@pytest.mark.slow
def test_steps_of_a_killed_build_never_write_into_the_next_one(workshop: Workshop) -> None:
    """Without a sandbox, the next build of the same release is refused while they run; it works
    when they have ended.
    """

    folder = workshop.plan(
        """
        [package]
        name = "tiny"
        version = "1.0"
        [steps]
        install = 'echo $$ >"$plan_dir/pid"; while ! test -e "$plan_dir/go"; do echo old >"$out/old"; sleep 0.05; done; echo x >"$out/x"'
        """  # noqa: E501
    )
    lines = (
        "import sys",
        "from pathlib import Path",
        "from tests.support.builder.workshop import Workshop",
        "Workshop(Path(sys.argv[1])).build(Path(sys.argv[2]), sandbox=False)",
    )
    first = subprocess.Popen(
        [sys.executable, "-c", "\n".join(lines), str(workshop.base), str(folder)]
    )

    def has_step_started() -> bool:
        assert first.poll() is None
        return bool((folder / "pid").read_text().strip())

    until("the step has started", has_step_started, retry_on=(FileNotFoundError,))
    first.kill()
    first.wait()
    step = int((folder / "pid").read_text())
    with pytest.raises(ConflictError, match="steps of a killed build"):
        workshop.build(folder, sandbox=False)
    os.kill(step, signal.SIGKILL)
    (folder / "go").touch()
    built = until(
        "the build directory is unlocked",
        lambda: workshop.build(folder, sandbox=False),
        retry_on=(ConflictError,),
    )
    package = workshop.install(built)
    assert not (package.path / "old").exists()


def test_after_a_build_only_its_logs_stay(workshop: Workshop) -> None:
    """The working directory of a finished build is empty but for the logs."""
    built = workshop.build(workshop.plan(TINY))
    assert built.logs is not None
    assert [entry.name for entry in built.logs.parent.iterdir()] == ["logs"]
    assert sorted(entry.name for entry in built.logs.iterdir()) == [
        "01-install.log",
        "02-package.log",
    ]
