"""Copy the Python interpreter that build steps use into the package.

The copy is prepared once per interpreter and cached next to the fetched packages. `patchelf` sets
the library search path of the copied binaries.
"""

from __future__ import annotations

import hashlib
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

from builder.runtimes.packaged_python import c_library
from builder.runtimes.packaged_python.patchelf import extract_patchelf, fetch_patchelf
from builder.source.file_copy import copy_with_status
from builder.source.lock_files import interpreter
from builder.source.scheme import FetchContext
from builder.source.tool import extract_error, run_tool
from hart.target import host_target
from steadlib.errors import BuildError, ConflictError, PlanError
from steadlib.files import make_dirs, translate_os_errors

DIRECTORY: Final = "python"  # Relative to the package directory.
LINKER_CACHE: Final = Path("/etc/ld.so.cache")
COPY_SCRIPT: Final = Path(__file__).with_name("copy_interpreter.py")


def add_interpreter(
    version: str | None,
    application: Path,
    out: Path,
    context: FetchContext,
    report: Callable[[str], None],
) -> None:
    """Copy the interpreter to the `python` directory in `out`.

    Raise PlanError if the version that the plan specifies is not on PATH.
    """
    if context.target != host_target():
        raise ConflictError(
            "interpreter",
            f"cannot package this host's Python when cross-compiling for {context.target}",
            next=f"build on a native {context.target} host",
        )
    python = interpreter.find_interpreter(version, context.environ.get("PATH"), application)
    if python.program is None:
        raise PlanError(
            "interpreter",
            f"the plan requires Python {version}, which is not on PATH",
            next=f"install python{version}, or change the python setting in the plan",
        )
    patchelf = fetch_patchelf(context, report)
    executable = Path(python.program).resolve()
    # The cached copy depends on the interpreter, on patchelf and on the code that makes the copy.
    scripts = COPY_SCRIPT.read_text() + Path(c_library.__file__).read_text()
    key_parts = (
        str(executable),
        str(executable.stat().st_mtime_ns),
        python.markers["python_full_version"],
        # The copy includes shared libraries. Upgrading any library rewrites the linker's cache.
        LINKER_CACHE.stat().st_mtime_ns if LINKER_CACHE.exists() else 0,
        patchelf.sha256,
        scripts,
    )
    cache_key = hashlib.blake2b(repr(key_parts).encode(), digest_size=16).hexdigest()
    cache_dir = context.cache / "locked" / f"interpreter-{cache_key}"
    if not cache_dir.is_dir():
        report(f"copying {executable}")
        create_cached_copy(python.program, patchelf.path, cache_dir, context)
    with translate_os_errors(out):
        shutil.copytree(cache_dir, out / DIRECTORY, symlinks=True, copy_function=copy_with_status)
    report(f"copied Python {python.markers['python_full_version']} to {DIRECTORY}")


def create_cached_copy(
    program: str, patchelf_wheel: Path, destination: Path, context: FetchContext
) -> None:
    """Atomically create the cached copy of an interpreter."""
    make_dirs(destination.parent)
    with translate_os_errors(destination.parent):
        work_dir = Path(tempfile.mkdtemp(prefix=".interpreter-", dir=destination.parent))
    try:
        extract_patchelf(patchelf_wheel, work_dir / "patchelf")
        argv = [
            program,
            "-I",
            str(COPY_SCRIPT),
            str(work_dir / DIRECTORY),
            str(work_dir / "patchelf"),
        ]
        exit_code, output = run_tool(
            argv, cwd=work_dir, environ=context.environ, install="install python3"
        )
        if exit_code != 0:
            raise BuildError(
                program,
                f"cannot be copied into the package: {extract_error(output)}",
                next="remove interpreter from the plan",
            )
        c_library.use_older_functions(work_dir / DIRECTORY)
        with translate_os_errors(destination):
            if not destination.is_dir():  # A concurrent build may have created the copy first.
                (work_dir / DIRECTORY).rename(destination)
    finally:
        shutil.rmtree(work_dir, ignore_errors=True)
