"""Tests for `attach`, which opens a debugging shell in the middle of a plan.sh build.

An error's `next` is its suggested next step.
"""

from __future__ import annotations

import os
import select
import subprocess
import sys
from pathlib import Path

import pytest

from steadlib.errors import BuildError
from tests.support.builder.workshop import HOST_ENV, Workshop
from tests.support.waiting import until

pytestmark = pytest.mark.slow

PLAN = """
    pkg_name=small
    pkg_version=1.0
    greet() { echo "hello from $colour"; }
    do_build() {
      local colour=red
      attach
      made=$colour
    }
    do_install() { echo "$made" >"$pkg_prefix/file"; }
"""


class TerminalSession:
    """A `stead pkg build` process that runs on a pseudo-terminal."""

    def __init__(self, workshop: Workshop, folder: Path) -> None:
        self.fd, child_fd = os.openpty()
        arguments = [
            "pkg",
            "build",
            str(folder),
            "--root",
            str(workshop.root.path),
            "--cache-key-path",
            str(workshop.keys.path),
        ]
        self.process = subprocess.Popen(
            [
                "env",
                "--default-signal=INT",
                sys.executable,
                "-m",
                "stead",
                *arguments,
                "--origin",
                "acme",
                "--results",
                str(workshop.options.results),
            ],
            env=dict(os.environ) | HOST_ENV | {"TERM": "dumb"},
            stdin=child_fd,
            stdout=child_fd,
            stderr=child_fd,
            start_new_session=True,
        )
        os.close(child_fd)
        self.output = ""

    def wait_for(self, text: str) -> str:
        """Wait until the text appears, and return the output that preceded it."""

        def is_shown() -> bool:
            if text not in self.output and select.select([self.fd], [], [], 0.5)[0]:
                self.output += os.read(self.fd, 65536).decode("utf-8", "replace")
            return text in self.output

        until(
            f"{text!r} is shown", is_shown, retry_on=(), interval_s=0, details=lambda: self.output
        )
        before, _, self.output = self.output.partition(text)
        return before

    def enter(self, command: str) -> None:
        self.wait_for("small(do_build)> ")
        os.write(self.fd, f"{command}\r".encode())


def test_attach_opens_a_shell_with_the_plans_variables_and_functions(tmp_path: Path) -> None:
    """Ctrl-C interrupts only the current command. The build resumes with any changed variables."""
    workshop = Workshop(tmp_path)
    terminal = TerminalSession(workshop, workshop.plan(PLAN, file="plan.sh"))
    # Prompts are numbered [1], [2] and so on. The shell first shows the plan's current line.
    assert "=>   7:   attach" in terminal.wait_for("[1] ")
    terminal.enter("greet")
    terminal.wait_for("hello from red")
    # This shows one indented line of context on each side of the current line.
    terminal.enter("whereami 1")
    assert terminal.wait_for("[3] ").count("\r\n    ") == 2
    terminal.enter("bash -c 'echo begun; exec sleep 300'")
    terminal.wait_for("begun\r\n")
    os.write(terminal.fd, b"\x03")  # Ctrl-C
    terminal.enter("colour=blue; false")
    terminal.enter("quit")
    terminal.wait_for("results/acme-small")
    assert terminal.process.wait(60) == 0
    os.close(terminal.fd)
    (artifact,) = workshop.options.results.glob("*.hart")
    from hart.installed.tree import InstalledTree

    assert (
        InstalledTree(workshop.root).install(artifact, workshop.keys.public).path / "file"
    ).read_text() == "blue\n"


def test_attach_fails_without_a_terminal(tmp_path: Path) -> None:
    """Otherwise a CI build would hang forever."""
    workshop = Workshop(tmp_path)
    with pytest.raises(
        BuildError, match=r"attach on line 7 of plan\.sh requires an interactive terminal"
    ) as caught:
        workshop.build(workshop.plan(PLAN, file="plan.sh"))
    assert "run the build in a terminal" in caught.value.next
    assert workshop.leftovers() == []
