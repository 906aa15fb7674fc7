"""The marker comment on the first line of a plan that `stead plan init` generated.

The marker records the options that the first build needs to regenerate the plan.
"""

from __future__ import annotations

import re
from typing import Final

# Matches the marker of a plan that still needs a trial run, such as
# "# By stead plan init --kind node: the first build starts the program once, and ...".
# Existing plans contain this text, so it must not be reworded.
MARKER: Final = re.compile(
    r"# By stead plan init(?: --kind (?P<kind>[\w-]+))?(?: --process (?P<process>[\w-]+))?"
    r"(?P<host> --host-runtime)?(?: in (?P<member>\S+))?: the first build .*\n"
)


def uses_host_runtime(plan_text: str) -> bool:
    """Return whether a plan was generated with `--host-runtime`, before or after its trial run."""
    return re.match(r"# By stead plan init.* --host-runtime", plan_text) is not None


def render_marker(
    kind: str | None, process: str | None, member: str, *, started: bool, own_runtime: bool = True
) -> str:
    """Return the marker comment for a generated plan.

    `member` is the application's path in its workspace, if any. `started` is true if the trial run
    has already taken place. `own_runtime` is false for `--host-runtime`.
    """
    options = ""
    if kind:
        options += f" --kind {kind}"
    if process:
        options += f" --process {process}"
    if not own_runtime:
        options += " --host-runtime"
    # These strings are part of the file format. MARKER must match the second but not the first.
    if started:
        return (
            f"# By stead plan init{options}, corrected by the first build, which started the "
            "program"
        )
    location = f" in {member}" if member else ""
    return (
        f"# By stead plan init{options}{location}: the first build starts the program once, and "
        "corrects this file unless it was edited"
    )
