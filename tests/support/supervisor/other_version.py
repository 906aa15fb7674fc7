"""A second Stead installation with a different version number, for upgrade tests."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

from steadlib.version import VERSION
from tests.support.paths import PROJECT

ROOT = PROJECT


def install_other_version(directory: Path, version: str) -> str:
    """Copy the source tree, set its version, and return the path of a Python wrapper that uses
    it.
    """
    code = directory / version
    code.mkdir()
    for name in ("supervisor", "depot", "builder", "stead"):
        (code / name).symlink_to(ROOT / name)
    for name in ("hart", "steadlib"):  # Tests edit these.
        shutil.copytree(ROOT / name, code / name)
    version_file = code / "steadlib" / "version.py"
    version_file.write_text(version_file.read_text().replace(VERSION, version))
    program = code / "python"
    program.write_text(f'#!/bin/sh\nPYTHONPATH="{code}" exec "{sys.executable}" "$@"\n')
    program.chmod(0o755)
    return str(program)
