"""What is wrong now, one line for each group: the same signs from which notifications are made. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from hart.dataclass import dataclass
from supervisor.groups.census import Trouble
from supervisor.monitoring.incidents import IncidentKind, Sign

WORDS: Final = {  # the worst first
    IncidentKind.GROUP_DOWN: "no member serves",
    IncidentKind.CRASH_LOOP: "crash-looping",
    IncidentKind.UNHEALTHY: "unhealthy",
    IncidentKind.JOB_FAILED: "job failed",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class IncidentLine:
    """`hosts`: those with any sign. `trouble`, `next`: of the worst sign that began first."""

    group: str
    what: str
    hosts: Sequence[str]
    trouble: Trouble
    next: str


def incident_lines(signs: Iterable[Sign]) -> list[IncidentLine]:
    """The worst first."""
    by_group: dict[str, list[Sign]] = {}
    for sign in sorted(signs, key=lambda sign: ([*WORDS].index(sign.kind), sign.trouble.since)):
        by_group.setdefault(sign.group, []).append(sign)
    return [
        IncidentLine(
            group=group,
            what=WORDS[found[0].kind],
            hosts=sorted({sign.host for sign in found if sign.host}),
            trouble=found[0].trouble,
            next=found[0].next,
        )
        for group, found in by_group.items()
    ]
