"""The steps of a fleet's plan, and how they are shown and confirmed.

A *step* here is one line of what `stead apply` is about to do. Without a terminal, a step that
removes something or grants access needs `--yes`.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from msgspec import Struct

from steadlib.cli.console import format_value, say, show_lines
from steadlib.errors import ConflictError, SteadError
from steadlib.listing import summarize_names
from steadlib.messages import to_plain
from supervisor.cli.host.host_file import confirm_steps, format_changes
from supervisor.model.messages.config_view import KeyChange

FLEET_WAIT_S: Final = 600.0  # Hosts download packages, and then restart in turns.


class Step(Struct, frozen=True):
    """One difference between the file and the ring, as the plan shows it.

    In the line `+ start shop on web1: acme/shop`, the action is "start", the subject is "shop", and
    the reason follows the colon.
    """

    action: str
    subject: str
    reason: str
    hosts: tuple[str, ...] = ()
    changes: tuple[KeyChange, ...] = ()
    # A user's name if the step overwrites that user's change, so that the plan can warn about it:
    # "last applied by alice", or with `undoes_manual_change`, "overwrites the change by alice".
    undoes: str = ""
    undoes_manual_change: bool = False  # Whether that change was made by hand, not by an apply.
    is_removal: bool = False
    is_grant: bool = False  # Whether it trusts a host because of the name that the host reports.
    advice: str = ""  # What to do instead of confirming the step.

    def __str__(self) -> str:
        return f"{self.action} {self.subject}"

    def to_json_row(self) -> dict[str, object]:
        return {
            "act": self.action,
            "subject": self.subject,
            "because": self.reason,
            "hosts": list(self.hosts),
            "changes": to_plain(list(self.changes)),
            "undoes": self.undoes or None,
            "removal": self.is_removal,
        }


class StepLog:
    """The steps that a command has finished. They are printed, and added to a later error."""

    def __init__(self) -> None:
        self._done: list[str] = []

    @contextmanager
    def running(self, step: Step) -> Iterator[None]:
        try:
            yield
        except SteadError as error:
            error.data |= {"done": self._done, "failed": str(step)}
            advice = "repeat the command to resume"
            error.next = f"{error.next}; then {advice}" if error.next else advice
            raise
        self._done.append(str(step))
        say(str(step))


def show_steps(steps: Sequence[Step]) -> None:
    for step in steps:
        symbol = (
            "+" if step.action in ("add", "build", "set up", "start", "store", "upload") else "~"
        )
        if step.is_removal:
            symbol = "-"
        place = f" on {summarize_names(step.hosts)}" if step.hosts else ""
        verb = "overwrites the change" if step.undoes_manual_change else "last applied"
        undone = f"; {verb} by {step.undoes}" if step.undoes else ""
        headline = format_value(f"{symbol} {step}{place}: {step.reason}{undone}")
        show_lines([headline, *format_changes(step.changes)])


def has_terminal() -> bool:
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr))


def confirm(steps: Sequence[Step], *, can_prompt: bool) -> None:
    """Ask for confirmation. If that is not possible, accept everything but removals and grants."""
    if can_prompt:
        confirm_steps(len(steps))
    elif removals := [str(step) for step in steps if step.is_removal or step.is_grant]:
        alternatives = [step.advice for step in steps if step.advice]
        alternatives.append("review the plan, and run the command again with --yes")
        raise ConflictError(
            "apply",
            f"these steps need confirmation: {summarize_names(removals)}; nothing was published",
            next="; or ".join(alternatives),
            removals=removals,
        )
