"""Extract and run earlier releases of Stead for compatibility tests.

A release is identified by its commit or tag. The data of all RELEASES must stay readable, but only
PREVIOUS must work together with the current code.
"""

from __future__ import annotations

import inspect
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.build_cache import build_once
from tests.support.paths import PROJECT

RECORDINGS_DIR = PROJECT / "tests/released"
RELEASES = sorted(path.stem.partition("-")[2] for path in RECORDINGS_DIR.glob("stored-*.toml"))
PREVIOUS = "5c25f994"  # Stead 0.5.0.
TOO_OLD = "251fe427"  # Stead 0.4.0.
FIRST = "79fb560"
NEEDS_PIDFD = (FIRST, "6e80becf")
PIDFD_SITE = Path(__file__).with_name("pidfd_site.py")
STEAD = ("-P", "-c", "import stead; stead.main()")  # -P ignores the current directory.
GIT = ("git", "-C", str(PROJECT))
# Releases up to ef783e63 have `stead.py` instead of the packages `stead` and `steadlib`.
SOURCE_PATHS = ("stead.py", "stead", "steadlib", "hart", "depot", "builder", "supervisor")


def extract_release(release: str, directory: Path) -> Path:
    """Copy a release's source and bytecode into `directory`, and return the path of the copy.

    Skip the test if the git history lacks the commit.
    """
    listing = subprocess.run(
        [*GIT, "ls-tree", "--name-only", release, *SOURCE_PATHS],
        capture_output=True,
        text=True,
        check=False,
    )
    if listing.returncode != 0:
        pytest.skip(f"this checkout does not have the history up to {release}")
    paths = listing.stdout.split()
    cached = build_once(
        "released-sources",
        lambda: [release, *paths, sys.version, inspect.getsource(compile_release)],
        lambda entry: compile_release(release, paths, entry / release),
    )
    # The bytecode stays valid because the copy keeps the modification times.
    subprocess.run(["cp", "-a", cached / release, directory], check=True)
    if release in NEEDS_PIDFD:
        shutil.copy(PIDFD_SITE, directory / release / "sitecustomize.py")
    return directory / release


def compile_release(release: str, paths: list[str], code: Path) -> None:
    """Extract a release's source from git into `code`, and compile its modules."""
    archive = subprocess.check_output([*GIT, "archive", release, *paths])
    code.mkdir()
    subprocess.run(["tar", "-x", "-C", code], input=archive, check=True)
    # Bytecode in the directory of a plan would become part of its package.
    subprocess.run([sys.executable, "-m", "compileall", "-q", "-x", "/plans/", code], check=True)
    if release == FIRST:
        # This release reads its version from the installed metadata, which would otherwise be ours.
        metadata = code / "stead-0.1.0.dist-info"
        metadata.mkdir()
        (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: stead\nVersion: 0.1.0\n")


def write_python_wrapper(code: Path, program: Path) -> str:
    """Write a Python wrapper script that imports Stead from `code`, and return its path."""
    program.write_text(f'#!/bin/sh\nPYTHONPATH="{code}" exec "{sys.executable}" "$@"\n')
    program.chmod(0o755)
    return str(program)


def build_release(release: str, work: Path, destination: Path, env: dict[str, str]) -> None:
    """Run a release's own release script. Skip the test if the git history lacks the commit."""
    code = work / "code"
    subprocess.run(
        ["git", "clone", "--quiet", "--shared", "--no-checkout", PROJECT, code], check=True
    )
    if (
        subprocess.run(
            ["git", "checkout", "--quiet", "--detach", release], cwd=code, check=False
        ).returncode
        != 0
    ):
        pytest.skip(f"this checkout does not have the history up to {release}")
    program = work / "stead"  # the script expects `python` beside it
    python = write_python_wrapper(code, work / "python")
    program.write_text(f'#!/bin/sh\nexec {shlex.join([python, *STEAD])} "$@"\n')
    program.chmod(0o755)
    command = [code / "plans/stead/release", program, destination]
    if not command[0].exists():  # Later releases have a module instead of the script.
        command = [program.with_name("python"), "-m", "stead.bundle.publish", destination]
    result = subprocess.run(
        command,
        cwd=code,
        env=env,
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stderr
