"""Recognize the stored Python packages that lack pip, as those from before 0.3.0 may."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from builder.plan.model import StepTexts
from steadlib.linux.program import run_program

QUERY_TIMEOUT_S: Final = 30.0  # The timeout allows for a cold start on a busy machine.
# Matches `python -m pip` or `python3.12 -m pip`, unless it is in a comment or ends a longer path.
PIP_CALL: Final = re.compile(r"(?m)^[^#\n]*(?<![\w/.-])python(?:3(?:\.\d+)?)? +-m *pip\b")


def is_called_by(steps: StepTexts) -> bool:
    """Return whether a step runs pip with the Python on its PATH."""
    return any(map(PIP_CALL.search, (steps.prepare, steps.build, steps.check, steps.install)))


def is_in_package(package: Path) -> bool:
    """Return whether an installed Python package can import pip without help from the host."""
    return run_program(
        [package / "bin/python3", "-I", "-B", "-c", "import pip"], timeout_s=QUERY_TIMEOUT_S
    ).ok
