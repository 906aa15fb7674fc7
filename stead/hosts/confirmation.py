"""Ask for confirmation before a command changes existing resources."""

from __future__ import annotations

from collections.abc import Sequence

from stead.hosts.ssh import is_interactive
from steadlib.cli import questions
from steadlib.cli.console import say
from steadlib.errors import ConflictError


def confirm_plan(plan: Sequence[str], *, yes: bool, notes: Sequence[str] = ()) -> None:
    """Show the plan, and raise ConflictError unless the user confirms or passed `--yes`.

    `notes` are further steps of the plan that need no confirmation of their own.
    """
    if not plan and not notes:
        return
    say("plan:")
    for line in (*plan, *notes):
        say(f"  {line}")
    if yes or not plan:
        return
    if not is_interactive():
        raise ConflictError(
            "the plan",
            "requires confirmation, but no terminal is attached",
            next="run the command again with --yes",
        )
    if not questions.confirm("continue?"):
        raise ConflictError("the plan", "was not confirmed")
