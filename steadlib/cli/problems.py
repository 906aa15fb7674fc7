"""Print a problem at the top of `stead status`, in one form for projects and fleets.

    failed: the disk of db1 is full: /hab/svc/db/data has 0 B of 20 GiB free
      symptom: db.default has no leader
      next: free some space on db1, and check it: stead --on db1 doctor

On a terminal, lines are wrapped, but never inside a suggested command, which users copy.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from typing import Final

from steadlib.cli.console import get_columns_override, get_terminal_width, hint_rewriters, say
from steadlib.cli.text_layout import escape_controls, wrap

SYMPTOMS_SHOWN: Final = 3
COMMAND_PATTERN: Final = re.compile(r"\bstead [^;,]+")
NO_BREAK_SPACE: Final = "\u00a0"
HANGING_INDENT: Final = " " * 4


def show_problem(
    level: str, text: str, symptoms: Sequence[str], next_step: str, *, hidden_note: str = ""
) -> None:
    """Print one cause. `hidden_note` says where to find the symptoms that do not fit."""
    say_wrapped(f"{level}: {text}")
    for symptom in symptoms[:SYMPTOMS_SHOWN]:
        say_wrapped(f"symptom: {symptom}", indent="  ")
    if hidden := symptoms[SYMPTOMS_SHOWN:]:
        say(f"  and {len(hidden)} more{hidden_note}")
    if next_step:
        say_wrapped(f"next: {next_step}", indent="  ")


def say_wrapped(text: str, *, indent: str = "") -> None:
    """Print a message to standard error, wrapped if a person reads it."""
    width = get_columns_override()
    if width is None and sys.stderr is not None and sys.stderr.isatty():
        width = get_terminal_width(sys.stderr)
    if width is None:
        say(indent + text)
        return
    text = hint_rewriters.messages(escape_controls(text))  # This can lengthen a command.
    text = COMMAND_PATTERN.sub(lambda command: command[0].replace(" ", NO_BREAK_SPACE), text)
    for line in wrap(text, width, indent=indent, hang=HANGING_INDENT):
        say(line.replace(NO_BREAK_SPACE, " "))
