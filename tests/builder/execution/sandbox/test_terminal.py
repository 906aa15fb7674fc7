"""`attach` in a plan.sh: a shell in the middle of a build, on the caller's terminal."""

from __future__ import annotations

import os
import select
import subprocess
import sys
from pathlib import Path

import pytest

from steadlib.errors import BuildError
from tests.support.builder.workshop import HOST, Workshop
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


class Typist:
    """Someone at the terminal of a build."""

    def __init__(self, workshop: Workshop, folder: Path) -> None:
        self.fd, theirs = os.openpty()
        words = [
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
                *words,
                "--origin",
                "acme",
                "--results",
                str(workshop.options.results),
            ],
            env=dict(os.environ) | HOST | {"TERM": "dumb"},
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
            start_new_session=True,
        )
        os.close(theirs)
        self.shown = ""

    def wait_for(self, text: str) -> str:
        """What was shown until then."""

        def is_shown() -> bool:
            if text not in self.shown and select.select([self.fd], [], [], 0.5)[0]:
                self.shown += os.read(self.fd, 65536).decode("utf-8", "replace")
            return text in self.shown

        until(f"{text!r} is shown", is_shown, retry_on=(), interval_s=0, details=lambda: self.shown)
        before, _, self.shown = self.shown.partition(text)
        return before

    def enter(self, command: str) -> None:
        self.wait_for("small(do_build)> ")
        os.write(self.fd, f"{command}\r".encode())


def test_a_plan_opens_a_shell_with_its_variables_and_functions(tmp_path: Path) -> None:
    """Ctrl-C ends a command there, not the build, which continues with what was changed."""
    workshop = Workshop(tmp_path)
    typist = Typist(workshop, workshop.plan(PLAN, file="plan.sh"))
    assert "=>   7:   attach" in typist.wait_for("[1] ")
    typist.enter("greet")
    typist.wait_for("hello from red")
    typist.enter("whereami 1")
    assert typist.wait_for("[3] ").count("\r\n    ") == 2
    typist.enter("bash -c 'echo begun; exec sleep 300'")
    typist.wait_for("begun\r\n")
    os.write(typist.fd, b"\x03")
    typist.enter("colour=blue; false")
    typist.enter("quit")
    typist.wait_for("results/acme-small")
    assert typist.process.wait(60) == 0
    os.close(typist.fd)
    (artifact,) = workshop.options.results.glob("*.hart")
    from hart.installed.tree import InstalledTree

    assert (
        InstalledTree(workshop.root).install(artifact, workshop.keys.public).path / "file"
    ).read_text() == "blue\n"


def test_without_a_terminal_the_build_stops_and_says_so(tmp_path: Path) -> None:
    """In CI it would wait for ever."""
    workshop = Workshop(tmp_path)
    with pytest.raises(
        BuildError, match=r"attach on line 7 of plan\.sh: requires an interactive terminal"
    ) as caught:
        workshop.build(workshop.plan(PLAN, file="plan.sh"))
    assert "run the build in a terminal" in caught.value.next
    assert workshop.leftovers() == []
