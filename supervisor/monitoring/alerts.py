"""Incidents that are one message: grouped, inhibited, silenced and repeated by the ring's rules (incident_rules.py). Pure.

Rules
- An alert has the incidents of one kind that belong together. It is told when one of them has lasted, and others have had time to join.
- Further ones are told together after an interval, and an alert that lasts is repeated.
- It is resolved when the last one has ended. The end of what was never told is not told.
- An incident that another one explains is not told while that one lasts.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from hart.dataclass import dataclass
from supervisor.monitoring.events import Event, EventKind, stamp
from supervisor.monitoring.incident_rules import GroupBy, IncidentRules
from supervisor.monitoring.incidents import Incident, IncidentKind, Sign, key_of

LISTED: Final = 50  # names in the data of a message
EXPLAINED_BY: Final = {  # in the same group
    IncidentKind.UNHEALTHY: (IncidentKind.GROUP_DOWN, IncidentKind.CRASH_LOOP),
    IncidentKind.CRASH_LOOP: (IncidentKind.GROUP_DOWN,),
    IncidentKind.OUT_OF_MEMORY: (IncidentKind.GROUP_DOWN, IncidentKind.CRASH_LOOP),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Alert:
    """`told`: all incidents of its messages, by key. Times in seconds since 1970."""

    first: float
    told_at: float = 0.0
    told: Mapping[str, Sign] | None = None


def advance(
    before: Mapping[str, Alert] | None, incidents: Mapping[str, Incident], rules: IncidentRules, now: float
) -> tuple[dict[str, Alert], list[Event]]:
    """The alerts now, and the messages. `before` None: this host has just begun to watch, and what has lasted was told."""
    grouped: dict[str, list[Incident]] = {}
    for incident in incidents.values():
        grouped.setdefault(key_for(incident.sign, rules.group_by), []).append(incident)
    causes = causes_among(each.sign for each in incidents.values()) if rules.inhibit else set()
    alerts, events = dict[str, Alert](), list[Event]()
    for key, members in grouped.items():
        alert = (before or {}).get(key) or Alert(first=min(each.first for each in members))
        audible = [each for each in members if each.last == now and is_audible(each.sign, causes, rules, now)]
        if is_due(alert, audible, rules, now):
            signs = [each.sign for each in audible]
            if before is not None:
                detail = described(signs) | ({"repeated": "yes"} if alert.told else {})
                events.append(Event(kind=EventKind(str(signs[0].kind)), subject=key.partition(": ")[2], at=now, detail=detail))
            alert = replace(alert, told_at=now, told={**(alert.told or {}), **{sign.key: sign for sign in signs}})
        alerts[key] = alert
    for key, alert in (before or {}).items():
        if key not in alerts and alert.told and not alert.told.keys() & incidents.keys():  # else they are only grouped otherwise
            events.append(Event(kind=EventKind.RESOLVED, subject=key, at=now, detail=ended([*alert.told.values()])))
    return alerts, events


def key_for(sign: Sign, group_by: GroupBy) -> str:
    return key_of(sign.kind, sign.group if group_by is not GroupBy.EVENT else "", sign.host if group_by is GroupBy.HOST else "")


def causes_among(signs: Iterable[Sign]) -> set[tuple[IncidentKind, str]]:
    """Kinds with their groups. A lost host counts for the groups that are down without it."""
    return {(sign.kind, group) for sign in signs for group in (sign.down or (sign.group,))}


def is_audible(sign: Sign, causes: set[tuple[IncidentKind, str]], rules: IncidentRules, now: float) -> bool:
    explains = (IncidentKind.HOST_LOST,) if sign.kind is IncidentKind.GROUP_DOWN else EXPLAINED_BY.get(sign.kind, ())
    return not any((kind, sign.group) in causes for kind in explains) and rules.silence_of(sign.kind, sign.group, sign.host, now) is None


def is_due(alert: Alert, audible: Sequence[Incident], rules: IncidentRules, now: float) -> bool:
    lasting = [each for each in audible if each.reported]
    if not lasting:
        return False
    if alert.told is None:
        return abs(now - alert.first) >= rules.group_wait_s  # also after the clock was set back
    if any(each.sign.key not in alert.told for each in lasting):
        return abs(now - alert.told_at) >= rules.group_interval_s
    return 0 < rules.repeat_interval_s <= now - alert.told_at


def described(signs: Sequence[Sign]) -> dict[str, str]:
    """What a person needs to know at three in the morning. Reason and remedy are those of the first one."""
    first = earliest(signs)
    trouble, down = first.trouble, sorted({group for sign in signs for group in sign.down})
    changed = {"changed": trouble.changed, "changed_at": stamp(trouble.changed_at)} if trouble.changed else {}
    more = {"down": ", ".join(down[:LISTED])} if down else {}
    page = first.page if len({sign.page for sign in signs}) == 1 else "/"
    return {**places(signs), "because": trouble.because, "since": stamp(trouble.since), **changed, **more, "next": first.next, "page": page}


def ended(signs: Sequence[Sign]) -> dict[str, str]:
    return {"event": str(signs[0].kind), **places(signs), "since": stamp(earliest(signs).trouble.since)}


def earliest(signs: Iterable[Sign]) -> Sign:
    return min(signs, key=lambda sign: (sign.trouble.since, sign.key))


def places(signs: Sequence[Sign]) -> dict[str, str]:
    """The group and host of the first one, and of several their names and number."""
    first, found = earliest(signs), dict[str, str]()
    for label, own, names in (("group", first.group, {each.group for each in signs}), ("host", first.host, {each.host for each in signs})):
        found |= {label: own} if own else {}
        if len(names := names - {""}) > 1:
            found |= {f"{label}s": ", ".join(sorted(names)[:LISTED]), f"{label}_count": str(len(names))}
    return found
