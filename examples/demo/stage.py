"""Print the demo's steps, run its commands, and check its claims."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import sys
import textwrap
import time
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

from builder.execution.sandbox.host import find_bubblewrap
from hart.root import Root

PROJECT = Path(__file__).resolve().parents[2]
HOME = Path(os.environ.get("STEAD_DEMO_DIR", PROJECT / ".demo")).resolve()
BUILD, CLONE, RUN = HOME / "build", HOME / "shop", HOME / "run"
STEAD = (sys.executable, "-P", "-m", "stead")
WAIT_S = 300.0  # This is generous, for busy machines.
WIDTH = min(shutil.get_terminal_size((100, 24)).columns, 120)
HAS_COLOR = (
    sys.stdout.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
)


class ClaimError(Exception):
    """A check in the demo has failed."""


def check(condition: object, message: str) -> None:
    if not condition:
        raise ClaimError(message)


def colorize(code: str, text: str) -> str:
    return f"\x1b[{code}m{text}\x1b[0m" if HAS_COLOR else text


def show_step(title: str) -> None:
    print(f"\n{colorize('1;36', f'# {title}')}", flush=True)


def show_claim(text: str) -> None:
    """Report a check that has passed."""
    print(
        colorize("32", textwrap.fill(f"checked: {text}", WIDTH, subsequent_indent="  ")), flush=True
    )


def show_command(*words: str) -> None:
    print(colorize("1", f"$ {shlex.join(words)}"), flush=True)


def wait_until(what: str, condition: Callable[[], object]) -> None:
    """Wait until a condition holds. A failed connection or command counts as false."""
    deadline = time.monotonic() + WAIT_S
    last_error: Exception | None = None
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (OSError, ClaimError) as error:
            last_error = error
        time.sleep(0.1)
    raise ClaimError(f"timed out while waiting until {what}; last error: {last_error}")


@cache
def has_sandbox() -> bool:
    return bool(find_bubblewrap(Root(BUILD), os.environ).program)


def make_environment(root: Path, **more: str) -> dict[str, str]:
    """Return the variables with which a command uses `root`, and only the demo's files."""
    inherited = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("STEAD_", "HAB_", "GIT_")) and name != "LINES"
    }
    own = {
        "STEAD_ROOT": str(root),
        "XDG_STATE_HOME": str(BUILD),  # The builder keeps its key and its cache here.
        # The demo builds only its own code, so it also runs on a machine without a sandbox.
        "STEAD_NO_SANDBOX": "0" if has_sandbox() else "1",
        "COLUMNS": str(WIDTH),  # Tables then have headings, even in a pipe.
        "GIT_CONFIG_GLOBAL": os.devnull,
    }
    return inherited | own | more


def run_shown(root: Path, *args: str, expected_code: int = 0, **variables: str) -> None:
    """Show and run a command, whose output goes to the user."""
    show_command("stead", *args)
    code = subprocess.call(
        [*STEAD, *args],
        stdin=subprocess.DEVNULL,
        cwd=CLONE,
        env=make_environment(root, **variables),
    )
    check(code == expected_code, f"stead {args[0]} exited with {code}, not {expected_code}")


def query(root: Path, *args: str, **variables: str) -> Any:
    """Run a command without showing it, and return its JSON output."""
    result = subprocess.run(
        [*STEAD, *args, "--json"],
        capture_output=True,
        text=True,
        env=make_environment(root, **variables),
        check=False,
    )
    check(result.returncode == 0, f"stead {shlex.join(args)} failed: {result.stderr}")
    return json.loads(result.stdout)


def run_git(*args: str) -> None:
    subprocess.run(["git", *args], cwd=CLONE, env=make_environment(BUILD), check=True)
