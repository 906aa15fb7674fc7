"""Report all mistakes of a file in one error, so that one edit is enough."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from steadlib.errors import SteadError

SHOWN_MAX: Final = 20  # A generated file can repeat one mistake thousands of times.


def refuse_all(errors: Iterable[SteadError]) -> None:
    """Raise one error with the causes and remedies of all, if there are any.

    It has the subject, the exit code and the error code of the first.
    """
    distinct = list({error.describe(): error for error in errors}.values())
    if not distinct:
        return
    first, *others = shown = distinct[:SHOWN_MAX]
    if not others:
        raise first
    causes = [first.cause, *(error.describe() for error in others)]
    if len(distinct) > len(shown):
        causes.append(f"{len(distinct) - len(shown)} more mistakes follow")
    remedies = dict.fromkeys(error.next for error in shown if error.next)
    combined = type(first)(
        first.thing, "; ".join(causes), next="; ".join(remedies), error_code=first.error_code
    )
    for error in reversed(shown):
        combined.data |= error.data
    combined.data["mistakes"] = [
        {"thing": error.thing, "cause": error.cause, "next": error.next} for error in shown
    ]
    raise combined
