"""The lines in which a fleet's plan tells the user what its steps do.

Without a terminal, a line that removes something, grants access or accepts a risk needs `--yes`.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from stead.files.fleet_file import UNBUILT_VERSION
from steadlib.messages import to_plain
from supervisor.model.messages.config_view import KeyChange

RISK_ACTION: Final = "accept"
# A line with this action announces a revision that changes nothing on the hosts.
RECORD_ACTION: Final = "record"


class PlanLine(Struct, frozen=True):
    """One difference between the file and the ring, as the plan shows it.

    In the line `+ start shop on web1: acme/shop`, the action is "start", the subject is "shop", and
    the reason follows the colon.
    """

    action: str
    subject: str
    reason: str
    hosts: tuple[str, ...] = ()
    changes: tuple[KeyChange, ...] = ()
    # A user's name if this overwrites that user's change, so that the plan can warn about it:
    # "last applied by alice", or with `undoes_manual_change`, "overwrites the change by alice".
    undoes: str = ""
    undoes_manual_change: bool = False  # Whether that change was made by hand, not by an apply.
    # Whether the line needs confirmation. Besides deletions, that goes for anything that may lose
    # data or availability, such as a rotation, an upgrade of a database or a risk.
    is_removal: bool = False
    is_grant: bool = False  # Whether it trusts a host because of the name that the host reports.
    advice: str = ""  # What to do instead of confirming the line.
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


def plan_risk(subject: str, reason: str, advice: str = "") -> PlanLine:
    """Return a line that changes nothing, but has the user accept what the steps risk."""
    full_reason = f"{reason}; to avoid that, {advice}" if advice else reason
    return PlanLine(
        RISK_ACTION, subject, full_reason, is_removal=True, advice=advice, shown_reason=reason
    )


def hide_placeholders(line: PlanLine) -> PlanLine:
    """Return a line that says "a new build" in place of a release that has yet to be built."""

    def describe_value(value: Any) -> Any:
        is_placeholder = isinstance(value, str) and f"/{UNBUILT_VERSION}/" in value
        return "a new build" if is_placeholder else value

    changes = tuple(replace(change, after=describe_value(change.after)) for change in line.changes)
    return replace(line, reason=describe_value(line.reason), changes=changes)
