"""Find the Python interpreter for which packages are fetched.

By default, this is the `python3` that build steps use. The interpreter is queried for its
environment markers, which determine the compatible packages and wheels. If the requested version is
not installed, its markers are derived from an installed interpreter.
"""

from __future__ import annotations

import json
import re
import shutil
import sys
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from builder.execution.cross_compilation.core.toolchain import ARCHITECTURES, iter_wheel_platforms
from hart.target import Target
from steadlib.errors import NotFoundError
from steadlib.linux.program import run_program

QUERY_TIMEOUT_S: Final = 60.0  # The timeout allows for a cold start on a busy machine.
MARKERS_SCRIPT: Final = """
import json, os, platform, sys
v = sys.implementation.version
print(json.dumps({
    "implementation_name": sys.implementation.name,
    "implementation_version": "%d.%d.%d" % v[:3] + ("" if v.releaselevel == "final" else v.releaselevel[0] + str(v.serial)),
    "os_name": os.name, "platform_machine": platform.machine(), "platform_system": platform.system(), "platform_release": "",
    "platform_version": "", "python_full_version": platform.python_version(), "sys_platform": sys.platform,
    "platform_python_implementation": platform.python_implementation(),
    "python_version": ".".join(platform.python_version_tuple()[:2])}))
"""  # noqa: E501


class Interpreter(Struct, frozen=True, kw_only=True):
    """A Python interpreter for which packages are selected.

    `markers` holds its environment marker variables (PEP 508). `program` is its executable, or
    None if this version is not installed.
    """

    markers: Mapping[str, str]
    program: str | None
    # Wheel platform tags, set only when building for another architecture.
    cross_platforms: tuple[str, ...] = ()

    @property
    def pip_options(self) -> list[str]:
        """The options that `pip download` needs if it cannot run in this interpreter."""
        version: list[str] = []
        if not self.program:
            version = ["--python-version", self.markers["python_full_version"]]
        return version + [f"--platform={name}" for name in self.cross_platforms]

    def for_target(self, target: Target) -> Interpreter:
        """Return the equivalent interpreter for another build target."""
        machine = {
            "platform_machine": ARCHITECTURES[target].python,
            "platform_system": "Linux",
            "sys_platform": "linux",
        }
        return replace(
            self,
            markers={**self.markers, **machine},
            cross_platforms=tuple(iter_wheel_platforms(target)),
        )


def find_interpreter(version: str | None, path: str | None, directory: Path) -> Interpreter:
    """Find the interpreter on PATH that has the given version, by default `python3`."""
    names = ["python3"]
    if version:
        minor_version = ".".join(version.split(".")[:2])
        names.insert(0, f"python{minor_version}")
    for name in names:
        program = shutil.which(name, path=path)
        markers = query_markers(program, directory) if program else None
        if not markers:
            continue
        if version is None:
            return Interpreter(markers=markers, program=program)
        # The version 3.1 matches 3.1 and 3.1.4, but not 3.12.
        if version and re.match(rf"{re.escape(version)}(\D|\Z)", markers["python_full_version"]):
            return Interpreter(markers=markers | derive_version_markers(version), program=program)
    if version is None:
        raise NotFoundError(
            "python3",
            "is not on PATH or failed to start",
            next='install python3, or set python = "3.…" in the [[source]] entry of the lock file',
        )
    # The requested version is not installed, so adapt the markers of Stead's own interpreter.
    markers = query_markers(sys.executable, directory)
    assert markers is not None, "the interpreter that runs Stead must be able to start"
    return Interpreter(markers=markers | derive_version_markers(version), program=None)


def derive_version_markers(version: str) -> dict[str, str]:
    """Return the marker variables for a Python version.

    A version such as 3.11 is treated as 3.11.0. Any extra packages that the first release needs are
    harmless on later ones.
    """
    full_version = version if version.count(".") > 1 else f"{version}.0"
    return {
        "python_version": ".".join(full_version.split(".")[:2]),
        "python_full_version": full_version,
        "implementation_version": full_version,
    }


@cache
def query_markers(program: str, directory: Path) -> dict[str, str] | None:
    """Return an interpreter's marker variables, or None if it fails to start.

    The interpreter runs in the given directory, because version managers choose a version by
    working directory.
    """
    try:
        result = run_program(
            [program, "-I", "-B", "-c", MARKERS_SCRIPT], cwd=directory, timeout_s=QUERY_TIMEOUT_S
        )
        return dict(json.loads(result.output))
    except ValueError:
        return None
