"""Test the exit of a process that has just used rattler."""

import subprocess
import sys

import pytest

SCRIPT = """
import sys, rattler
from builder.conda.rattler_call import run_rattler

run_rattler(rattler.Gateway().query([rattler.Channel(sys.argv[1])], ["noarch"], ["a"]))
"""


@pytest.mark.slow
def test_the_process_does_not_crash_at_its_exit(tmp_path):
    """The race needs a busy machine, so the processes run concurrently."""
    (tmp_path / "noarch").mkdir()
    (tmp_path / "noarch/repodata.json").write_text('{"packages": {}}')
    argv = [sys.executable, "-c", SCRIPT, tmp_path.as_uri()]
    processes = [subprocess.Popen(argv) for _ in range(30)]
    assert {process.wait() for process in processes} == {0}
