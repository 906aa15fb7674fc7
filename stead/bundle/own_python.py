"""Let a Mac build the bundle with the Python that runs Stead, because none is pinned for macOS.

That interpreter selects the wheels and compiles the bytecode for the pinned one that hosts get, so
both must have the same series and ABI.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path

from hart.target import Target
from stead.bundle import tools
from steadlib.errors import BuildError, UsageError
from steadlib.linux.program import run_program


def read_bundle_series() -> str:
    """Return the series of the Python that hosts get, such as "3.15"."""
    names = (Path(name).name for name in tools.read_pins("python", Target.X86_64_LINUX))
    (version,) = (name.split("-")[1] for name in names if name.startswith("python-"))
    return version.rpartition(".")[0]


def check_interpreter() -> None:
    """Raise UsageError unless the running Python's wheels and bytecode suit the hosts' Python."""
    series = read_bundle_series()
    major, minor, _, release_level, _ = sys.version_info
    running = f"{sys.implementation.name} {major}.{minor}{sys.abiflags}"
    if release_level in ("alpha", "beta"):  # The bytecode is stable from the release candidates on.
        running += f" {release_level}"
    if running != f"cpython {series}":
        raise UsageError(
            "the host bundle",
            f"can be built on macOS only with cpython {series}, but Stead runs on {running}",
            next=f"install Stead again with Python {series} (uv and pipx take `--python {series}`),"
            " or set STEAD_RELEASE to a published release",
        )


def create_environment(directory: Path, environ: Mapping[str, str]) -> Path:
    """Create a virtual environment with `python3` and `pip3`, and return its directory.

    Stead's own environment lacks pip if uv or pipx has created it. The new one must not be cached,
    because an upgrade of Python can move the interpreter.
    """
    result = run_program([sys.executable, "-I", "-m", "venv", directory], environ=environ)
    if not result.ok:
        raise BuildError(
            "the host bundle",
            f"needs a virtual environment, which {sys.executable} cannot create: {result.reason}",
            next="install Stead again with a Python that has the modules venv and ensurepip",
        )
    return directory
