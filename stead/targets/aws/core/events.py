"""Interpret the events of a CloudFormation stack."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

Event = Mapping[str, Any]
FIRST_STATUSES: Final = ("CREATE_IN_PROGRESS", "UPDATE_IN_PROGRESS", "DELETE_IN_PROGRESS")
# CloudFormation has no codes for these two events.
CANCELLED_PHRASES: Final = ("Resource creation cancelled", "Resource update cancelled")
VALIDATION_PHRASE: Final = "Content of DNS Record is: "


def select_last_operation(events: Iterable[Event], stack_id: str) -> list[Event]:
    """Return the last operation's events in order of time. AWS lists the newest event first.

    The deletion that follows a failed creation is a part of that operation.
    """
    selected = []
    for event in events:
        selected.append(event)
        is_about_stack = event.get("PhysicalResourceId") == stack_id
        is_requested = event.get("ResourceStatusReason") == "User Initiated"
        if is_about_stack and is_requested and event["ResourceStatus"] in FIRST_STATUSES:
            break
    return selected[::-1]


def describe_first_failure(events: Sequence[Event]) -> str:
    """Describe the failure that has caused the others. The stack itself may be the only one."""
    for event in events:
        reason = event.get("ResourceStatusReason", "")
        if event["ResourceStatus"].endswith("_FAILED") and not reason.startswith(CANCELLED_PHRASES):
            return f"{event['LogicalResourceId']}: {reason}"
    reasons = (event.get("ResourceStatusReason", "") for event in events[1:])
    return next(filter(None, reasons), "CloudFormation gives no reason")


def list_validation_advice(events: Iterable[Event]) -> Iterator[str]:
    for event in events:
        _, phrase, record = event.get("ResourceStatusReason", "").partition(VALIDATION_PHRASE)
        if phrase:
            yield (
                "the certificate waits for this DNS record, which you must add unless Route 53 "
                f"has the zone: {record}"
            )
