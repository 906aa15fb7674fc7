"""Interactive prompts on standard error. Ctrl-C and Ctrl-D raise KeyboardInterrupt."""

from __future__ import annotations

import sys

import click

from steadlib.errors import ConflictError


def confirm(question: str) -> bool:
    """Ask a yes-or-no question. The default is no."""
    try:
        return click.confirm(question, err=True)
    except click.Abort:
        raise KeyboardInterrupt from None


def ask_secret(question: str, *, twice: bool) -> str:
    """Prompt for a value without echoing it."""
    try:
        return str(click.prompt(question, hide_input=True, confirmation_prompt=twice, err=True))
    except click.Abort:
        raise KeyboardInterrupt from None


def confirm_steps(step_count: int) -> None:
    """Ask the user to confirm the steps, and raise ConflictError if the user declines.

    The prompt is skipped if there are no steps or no terminal.
    """
    if not step_count:
        return
    if not all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr)):
        return
    description = "this step" if step_count == 1 else f"these {step_count} steps"
    if not confirm(f"apply {description}?"):
        raise ConflictError("apply", "not confirmed; nothing was changed")
