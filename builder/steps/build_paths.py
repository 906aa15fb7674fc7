"""Find the references to directories that exist only during a build.

Many files mention such a directory without needing it, as in debugging information. A reference
certainly fails if it is in a hook or a template, or if a program that a hook names starts through
it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from builder.execution.faults import Fault
from builder.execution.reporter import Reporter
from builder.source.folder import abbreviate_names
from steadlib.files import translate_os_errors

# The files that the supervisor runs or renders. `run` holds the pkg_svc_run of a plan.sh.
SERVICE_FILE: Final = re.compile(r"run|(?:hooks|config|config_install)/.+")
SHEBANG_MAX: Final = 256  # Linux reads no more than this.


def check_build_path(tree: Path, directory: Path, names: Iterable[str], reporter: Reporter) -> None:
    """Report a fault if the service needs `directory`, which the files in `names` mention."""
    with translate_os_errors(tree):
        broken = [name for name in names if _is_needed(tree, name, os.fsencode(directory))]
    if broken:
        reporter.fault(
            Fault.MISSING_SOFTWARE,
            f"hosts do not get {directory}, but the service needs it for "
            f"{abbreviate_names(broken)}; use a package from deps, or a path below $prefix",
        )


def _is_needed(tree: Path, name: str, directory: bytes) -> bool:
    path = tree / name
    if path.is_symlink():
        return directory in os.fsencode(path.readlink()) and _is_named_by_hook(tree, name)
    if SERVICE_FILE.fullmatch(name):
        return directory in _read_code(path)
    with path.open("rb") as file:
        first_line = file.readline(SHEBANG_MAX)
    is_interpreted = first_line.startswith(b"#!") and directory in first_line
    return is_interpreted and _is_named_by_hook(tree, name)


def _is_named_by_hook(tree: Path, name: str) -> bool:
    """Return whether a hook has a file's path, or the name of a command in bin/."""
    pattern = rb"(?<![\w.-])%s(?![\w./-])" % re.escape(os.fsencode(name))
    if name.startswith("bin/"):
        command = re.escape(os.fsencode(name.removeprefix("bin/")))
        pattern += rb"|(?m:^|\bexec)[ \t]*%s(?!\S)" % command
    hooks = filter(Path.is_file, [tree / "run", *tree.glob("hooks/*")])
    return any(re.search(pattern, _read_code(hook)) for hook in hooks)


def _read_code(path: Path) -> bytes:
    """Return a script without its comment lines."""
    return re.sub(rb"(?m)^[ \t]*#(?!!).*", b"", path.read_bytes())
