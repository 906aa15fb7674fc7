"""Run the commands of a guide as printed, with checks of their outcomes between the sections."""

import re
import shlex
from collections.abc import Mapping
from pathlib import Path

from tests.support.paths import PROJECT
from tests.support.tutorials import run_shell_script

PRELUDE = """
set -Eeu
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
unset XDG_DATA_HOME XDG_STATE_HOME XDG_CONFIG_HOME
export no_proxy="127.0.0.1,${no_proxy:-}"
git config --global user.name Ann
git config --global user.email ann@example.org
exits_with() { local code=0; "${@:2}" || code=$?; test "$code" = "$1"; }
"""


def read_blocks(page: str, language: str) -> dict[str, str]:
    """Map each heading of a page below docs/ to its code in a language.

    The commands in `console` blocks count as `sh`.
    """
    sections: dict[str, str] = {}
    heading = ""
    text = (PROJECT / "docs" / page).read_text()
    for title, kind, body in re.findall(r"(?ms)^#+ (.*?)$|^```(\w*)\n(.*?)^```$", text):
        heading = title or heading
        if kind == language:
            sections[heading] = sections.get(heading, "") + body
        elif (kind, language) == ("console", "sh"):
            commands = "".join(re.findall(r"(?m)^\$ (.*\n)", body))
            sections[heading] = sections.get(heading, "") + commands
    return sections


def add_checks(sections: Mapping[str, str], checks: Mapping[str, str]) -> str:
    """Return a script that runs each section and then its check. Every section must have one."""
    assert sections.keys() == checks.keys()
    return "".join(f"{commands}\n{checks[heading]}\n" for heading, commands in sections.items())


def write_file(path: str, text: str) -> str:
    """Return the commands that write a file."""
    return f"mkdir -p {Path(path).parent}\nprintf %s {shlex.quote(text)} > {path}\n"


def run_script(script: str, home: Path, *, timeout_s: float = 300, **variables: str) -> None:
    code, output = run_shell_script(PRELUDE + script, home, timeout_s=timeout_s, **variables)
    assert code == 0, output
