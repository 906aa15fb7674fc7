"""Print a problem at the top of `stead status`, in one form for projects and fleets.

failed: the disk of db1 is full: /hab/svc/db/data has 0 B of 20 GiB free
  symptom: db.default has no leader
  next: free some space on db1, and check it: stead --on db1 doctor
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from steadlib.cli.console import say, say_wrapped

SYMPTOMS_SHOWN: Final = 3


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
