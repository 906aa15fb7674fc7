"""Report the warnings that a shell step has printed."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from builder.execution.faults import Fault
from builder.execution.reporter import Reporter, read_step_warnings
from steadlib.files import translate_os_errors

# The project.sh of a generated plan prints this. Users have committed copies of that script.
UNBUILT_PROJECT: Final = (
    "pip cannot build the project, so its scripts and generated files are missing"
)
# Matches the settings with which a Python project compiles or generates a part of its code.
GENERATES_CODE: Final = re.compile(
    r"(?m)^[^#\n]*(?:\b(?:ext[-_]modules|rust_extensions|cffi_modules|cmdclass)\b"
    r"|\[tool\.poetry\.build\]|\[tool\.hatch\.build[\w.]*\.hooks\b"
    r"|build-backend.*(?:maturin|mesonpy|scikit_build))"
)


def report_step_warnings(log: Path, src: Path, reporter: Reporter) -> None:
    for warning in read_step_warnings(log):
        text = f"{warning}; for the cause, see {log}"
        if warning != UNBUILT_PROJECT:
            reporter.warning(text)
        elif _generates_code(src):
            reporter.fault(Fault.MISSING_FILES, text)
        else:  # Many applications declare a build system that they never use.
            reporter.advise(text)


def _generates_code(src: Path) -> bool:
    files = filter(Path.is_file, (src / "pyproject.toml", src / "setup.py"))
    with translate_os_errors(src):
        return any(GENERATES_CODE.search(file.read_text("utf-8", "replace")) for file in files)
