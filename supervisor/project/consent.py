"""Shows what a command would change of things that exist, and asks."""

from __future__ import annotations

from collections.abc import Sequence

from hart.cli import questions
from hart.cli.console import say
from hart.errors import ConflictError
from supervisor.project.ssh import on_terminal


def agree(plan: Sequence[str], *, yes: bool) -> None:
    """ConflictError unless the person agrees, or has with `--yes`."""
    if not plan:
        return
    say("plan:")
    for line in plan:
        say(f"  {line}")
    if yes:
        return
    if not on_terminal():
        raise ConflictError("the plan", "needs your consent, and this is no terminal", next="the same command with --yes")
    if not questions.confirm("carry it out?"):
        raise ConflictError("the plan", "was not confirmed")
