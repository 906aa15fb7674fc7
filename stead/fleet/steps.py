"""The steps of a fleet's plan, and how they are confirmed. plan_text.py shows them.

A *step* here is one line of what `stead apply` is about to do. Without a terminal, a step that
removes something, grants access or accepts a risk needs `--yes`.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from msgspec import Struct

from steadlib.cli.console import say
from steadlib.errors import ConflictError, SteadError
from steadlib.listing import summarize_names
from steadlib.messages import to_plain
from supervisor.base import clock
from supervisor.cli.host.host_file import confirm_steps
from supervisor.model.messages.config_view import KeyChange

FLEET_WAIT_S: Final = 600.0  # Hosts download packages, and then restart in turns.
SLOW_STEP_S: Final = 2.0  # The end of a step that takes this long is worth a line.
RISK_ACTION: Final = "accept"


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
    # These only affect the text of the plan, which omits what the JSON has for programs.
    is_new: bool = False  # Whether it sets the first values of something, such as a group.
    shown_subject: str = ""
    shown_reason: str | None = None

    @property
    def title(self) -> str:
        action = "set" if self.is_new and self.action == "change" else self.action
        return f"{action} {self.shown_subject or self.subject}"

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


def plan_risk(subject: str, reason: str, advice: str = "") -> Step:
    """Return a step that changes nothing, but has the user accept what the other steps risk."""
    full_reason = f"{reason}; to avoid that, {advice}" if advice else reason
    return Step(
        RISK_ACTION, subject, full_reason, is_removal=True, advice=advice, shown_reason=reason
    )


class StepLog:
    """The steps that a command has finished. A later error lists them."""

    def __init__(self) -> None:
        self._done: list[str] = []

    @contextmanager
    def running(self, step: Step) -> Iterator[None]:
        started_s = clock.now()
        try:
            yield
        except SteadError as error:
            error.data |= {"done": self._done, "failed": str(step)}
            advice = "repeat the command to resume"
            error.next = f"{error.next}; then {advice}" if error.next else advice
            raise
        self._done.append(str(step))
        if (duration_s := clock.now() - started_s) >= SLOW_STEP_S:
            say(f"{step.title}: done in {duration_s:.0f} s")


def has_terminal() -> bool:
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr))


def confirm(steps: Sequence[Step], *, can_prompt: bool) -> None:
    """Ask for confirmation. If that is not possible, accept everything but removals and grants."""
    if can_prompt:
        confirm_steps(len(steps))
    elif removals := [step for step in steps if step.is_removal or step.is_grant]:
        titles = summarize_names([step.title for step in removals])
        alternatives = [step.advice for step in steps if step.advice]
        alternatives.append("review the plan, and run the command again with --yes")
        raise ConflictError(
            "apply",
            f"these steps need confirmation: {titles}; nothing was published",
            next="; or ".join(alternatives),
            removals=list(map(str, removals)),
        )
