"""Tests for locking and cleaning up a build's working directory.

A `Workshop` builds and installs packages in a temporary Stead root directory.
"""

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
from tests.support.errors import raises_error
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


def test_concurrent_build_of_a_release_is_rejected_until_the_lock_holder_dies(
    workshop: Workshop,
) -> None:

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
    with raises_error("conflict", thing="build of acme/tiny/1.0/20260102030405"):
        workshop.build(workshop.plan(TINY))
    holder.kill()
    holder.communicate()
    assert workshop.build(workshop.plan(TINY)).ident == ident


def test_hurry_option_cleans_up_in_a_background_thread(workshop: Workshop) -> None:
    before = set(threading.enumerate())
    built = workshop.build(workshop.plan(TINY), hurry=True)
    for thread in [
        candidate for candidate in set(threading.enumerate()) - before if not candidate.daemon
    ]:
        thread.join(60)
    assert built.logs is not None
    assert [path.name for path in built.logs.parent.iterdir()] == ["logs"]


def test_next_build_finishes_an_interrupted_cleanup(workshop: Workshop) -> None:
    workshop.build(workshop.plan(TINY))
    leftover = workshop.root.path / "cache/build" / f"tiny-{RELEASE}" / TRASH_DIR / "work/file"
    leftover.parent.mkdir(parents=True)
    leftover.touch()
    workshop.build(workshop.plan(TINY), release=str(int(RELEASE) + 1))
    assert [path.name for path in leftover.parents[2].iterdir()] == ["logs"]


@pytest.mark.slow
def test_steps_of_a_killed_build_never_write_into_the_next_one(workshop: Workshop) -> None:
    """Unsandboxed steps can outlive their build, so the directory stays locked until they exit."""

    plan_dir = workshop.plan(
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
        [sys.executable, "-c", "\n".join(lines), str(workshop.base), str(plan_dir)]
    )

    def has_step_started() -> bool:
        assert first.poll() is None
        return bool((plan_dir / "pid").read_text().strip())

    until("the step has started", has_step_started, retry_on=(FileNotFoundError,))
    first.kill()
    first.wait()
    step = int((plan_dir / "pid").read_text())
    # The orphaned step keeps writing `old` until it is killed.
    with pytest.raises(ConflictError, match="steps of a killed build"):
        workshop.build(plan_dir, sandbox=False)
    os.kill(step, signal.SIGKILL)
    # With this file, the next build's step skips the loop that writes `old`.
    (plan_dir / "go").touch()
    built = until(
        "the build directory is unlocked",
        lambda: workshop.build(plan_dir, sandbox=False),
        retry_on=(ConflictError,),
    )
    package = workshop.install(built)
    assert not (package.path / "old").exists()


def test_only_logs_remain_after_a_build(workshop: Workshop) -> None:
    built = workshop.build(workshop.plan(TINY))
    assert built.logs is not None
    assert [entry.name for entry in built.logs.parent.iterdir()] == ["logs"]
    assert sorted(entry.name for entry in built.logs.iterdir()) == [
        "01-install.log",
        "02-package.log",
    ]
