"""Have the user confirm the lines of a fleet's plan."""

from __future__ import annotations

import sys
from collections.abc import Sequence

from stead.apply.options import ApplyOptions
from stead.plan.lines import PlanLine
from steadlib.cli.questions import confirm_steps
from steadlib.errors import ConflictError
from steadlib.listing import summarize_names


def has_terminal() -> bool:
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr))


def confirm_if_needed(lines: Sequence[PlanLine], options: ApplyOptions) -> None:
    has_risks = any(line.is_removal or line.is_grant for line in lines)
    if not options.yes and (has_risks or not options.confirms_only_risks):
        confirm(lines, can_prompt=options.can_prompt)


def confirm(lines: Sequence[PlanLine], *, can_prompt: bool) -> None:
    """Ask for confirmation. If that is not possible, accept everything but removals and grants."""
    if can_prompt:
        confirm_steps(len(lines))
    elif removals := [line for line in lines if line.is_removal or line.is_grant]:
        titles = summarize_names([line.title for line in removals])
        alternatives = [line.advice for line in lines if line.advice]
        alternatives.append("review the plan, and run the command again with --yes")
        raise ConflictError(
            "apply",
            f"these steps need confirmation: {titles}; nothing was published",
            next="; or ".join(alternatives),
            removals=list(map(str, removals)),
        )
