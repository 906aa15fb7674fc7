"""DESCRIBE ME."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

from steadlib.version import VERSION
from tests.support.paths import PROJECT

ROOT = PROJECT


def other_version(directory: Path, version: str) -> str:
    """Another installation: a copy of the code with another version, behind a program that stands
    for its Python.
    """
    code = directory / version
    code.mkdir()
    for name in ("supervisor", "depot", "builder", "stead"):
        (code / name).symlink_to(ROOT / name)
    for name in ("hart", "steadlib"):  # Tests edit these.
        shutil.copytree(ROOT / name, code / name)
    about = code / "steadlib" / "version.py"
    about.write_text(about.read_text().replace(VERSION, version))
    program = code / "python"
    program.write_text(f'#!/bin/sh\nPYTHONPATH="{code}" exec "{sys.executable}" "$@"\n')
    program.chmod(0o755)
    return str(program)
