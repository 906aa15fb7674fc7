"""Tests for running external package managers and extracting errors from their output."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from builder.source.tool import extract_error, run_tool

CARGO = """    Updating index
error: failed to get `serde` as a dependency of package `x v0.1.0 (/tmp/c)`

Caused by:
  [6] Could not resolve hostname

Stack backtrace:
   0: std::backtrace::Backtrace::create
   1: anyhow::error::<impl anyhow::Error>::msg
  12: __libc_start_main_impl
             at ./csu/libc-start.c:360:3
"""
NPM = """npm warn old lockfile
npm error code ENOTFOUND
npm error network request to https://packages.example.org/ms failed
npm error A complete log of this run can be found in: /root/.npm/_logs/x.log
"""
PIP = """WARNING: Retrying after connection broken by 'NewConnectionError'
ERROR: No version satisfies django
Traceback (most recent call last):
  File "/usr/lib/python3/pip.py", line 3, in main
ERROR: No matching distribution found for django
"""
MAVEN = """[INFO] Scanning for projects...
[ERROR] Failed to execute goal on project web: Could not resolve dependencies
[ERROR]
[ERROR] To see the full stack trace of the errors, re-run Maven with the -e switch.
"""
BUNDLER = """Fetching gem metadata
Could not reach host index.example. Check your network connection
        from /usr/lib/ruby/bundler.rb:12:in `run'
"""


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        (
            CARGO,
            (
                "error: failed to get `serde` as a dependency of package `x v0.1.0 (/tmp/c)`; "
                "[6] Could not resolve hostname"
            ),
        ),
        (
            NPM,
            (
                "npm error code ENOTFOUND; npm error network request to "
                "https://packages.example.org/ms failed"
            ),
        ),
        (
            PIP,
            "ERROR: No version satisfies django; ERROR: No matching distribution found for django",
        ),
        (MAVEN, "[ERROR] Failed to execute goal on project web: Could not resolve dependencies"),
        (
            BUNDLER,
            (
                "Fetching gem metadata; Could not reach host index.example. "
                "Check your network connection"
            ),
        ),
        (
            "go: example.org/x: dial tcp: lookup\ngoroutine 1 [running]\n",
            "go: example.org/x: dial tcp: lookup",
        ),
        ("\n", "no output"),
    ],
)
def test_a_message_has_the_first_error_and_no_stack_trace(output: str, expected: str) -> None:
    assert extract_error(output) == expected


def test_run_tool_does_not_modify_the_working_directory(tmp_path: Path) -> None:
    """The directory may belong to the application, so any log file name could collide."""
    (tmp_path / "tool.log").write_text("notes of the user")
    assert run_tool(["ls"], cwd=tmp_path, environ={"PATH": "/usr/bin:/bin"}, install="") == (
        0,
        "tool.log\n",
    )
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {
        "tool.log": "notes of the user"
    }


@pytest.mark.slow
def test_package_manager_is_terminated_with_its_parent(tmp_path: Path) -> None:
    """SIGTERM must stop both processes even outside a build, as in `stead plan init`."""
    program = (
        "import os, sys\n"
        "from pathlib import Path\n"
        "from builder.source.tool import run_tool\n"
        "run_tool(['sh', '-c', 'echo $$ >pid; kill $PPID; exec sleep 300'], cwd=Path(sys.argv[1]), "
        "environ=os.environ, install='')\n"
    )
    result = subprocess.run(
        [sys.executable, "-c", program, tmp_path], capture_output=True, timeout=60, check=False
    )
    assert b"KeyboardInterrupt" in result.stderr
    with pytest.raises(ProcessLookupError):
        os.kill(int((tmp_path / "pid").read_text()), 0)


def test_a_python_traceback_is_reduced_to_its_last_line() -> None:
    frames = '  File "a.py", line 1, in run\n    return run()\n           ^^^^^\n' * 9
    output = f"ERROR: Exception:\nTraceback (most recent call last):\n{frames}OSError: no file\n"
    assert extract_error(output) == "ERROR: Exception:; OSError: no file"
