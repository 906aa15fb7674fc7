"""Run examples/self-test, and read its report."""

import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from tests.support.paths import PROJECT
from tests.support.waiting import until


class Outcome(NamedTuple):
    code: int
    steps: dict[str, str]
    report: str

    @property
    def problems(self):
        return {name: result for name, result in self.steps.items() if result != "ok"}


def run_self_test(directory: Path, env, *arguments, stdin="", interrupt_when=None) -> Outcome:
    """Run the self-test with `directory` as its home, and check that it leaves no temporary file.

    Once `interrupt_when` returns true, Ctrl-C is pressed repeatedly until the program exits.
    """
    report = directory / "report.txt"
    with subprocess.Popen(
        [sys.executable, "-S", PROJECT / "examples/self-test", f"--report={report}", *arguments],
        env={**env, "HOME": str(directory)},
        stdin=subprocess.PIPE,
        text=True,
        # A shell's background job ignores SIGINT.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
    ) as process:

        def has_finished():
            return process.poll() is not None or "\nremove " in report.read_text()

        try:
            if interrupt_when:
                until("the step runs", lambda: process.poll() or interrupt_when(), within_s=900)
                until(
                    "the cleanup finishes",
                    lambda: has_finished() or process.send_signal(signal.SIGINT),
                    within_s=600,
                    interval_s=1,
                )
            process.communicate(stdin)
        finally:
            process.kill()
    assert not list(directory.glob("stead-self-test-*"))
    text = report.read_text() if report.exists() else ""
    return Outcome(process.returncode, dict(re.findall(r"(?m)^(\w+) +(\w+) \(", text)), text)
