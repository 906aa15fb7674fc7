"""One event in the list, its line in the file, and what a reader gets to see. Pure.

Rules: every reader sees the same text, so it has no value of a configuration. The same event on many hosts is shown once.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable
from enum import StrEnum
from typing import Any, Final

from hart.dataclass import dataclass, shallow_dict
from supervisor.text import moment

TOGETHER_S: Final = 120.0  # between two hosts whose events are shown as one
SUPERVISOR_STARTED, RESTARTED = "its supervisor started", "restarted"
TAKEOVER_S: Final = 30.0  # in which a new supervisor dates its services anew, also those that ran on


class EntryKind(StrEnum):
    ROLLOUT = "rollout"
    CONFIGURATION = "configuration"
    START = "start"  # also a restart, and another release
    STOP = "stop"
    CRASH = "crash"  # also a failed run of a job
    HEALTH = "health"
    MEMBERSHIP = "membership"
    COMMAND = "command"


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """`at` in seconds since 1970, by the clock of the host where it happened. `kind`: an EntryKind, or that of a later version.
    `id`: of an event that can be read again from the ring; the same on all hosts."""

    at: float
    kind: str
    text: str
    group: str = ""
    host: str = ""
    by: str = ""
    id: str = ""

    def line(self) -> bytes:
        return json.dumps({key: value for key, value in shallow_dict(self).items() if value}).encode() + b"\n"


def parse(line: bytes) -> Entry | None:
    """None: the line is damaged, as after a power failure."""
    try:
        found = json.loads(line)
        texts = {key: str(found.get(key, "")) for key in ("kind", "text", "group", "host", "by", "id")}
    except (ValueError, AttributeError, RecursionError):
        return None
    return Entry(at=at, **texts) if (at := moment(found.get("at"))) else None


@dataclass(frozen=True, slots=True, kw_only=True)
class EntryFilter:
    """`groups`, `hosts`: empty means all. `around`: the hosts of those groups, or the groups of those hosts; what happens to them as a
    whole is shown too."""

    groups: Collection[str] = ()
    hosts: Collection[str] = ()
    around: Collection[str] = ()
    kinds: Collection[str] = ()
    since: float = 0.0
    until: float = float("inf")

    def fits(self, entry: Entry) -> bool:
        if not self.since <= entry.at < self.until or (self.kinds and entry.kind not in self.kinds):
            return False
        of_group = not self.groups or entry.group in self.groups or entry.group.partition(".")[0] in self.groups
        on_host = not self.hosts or entry.host in self.hosts
        return (
            (of_group and on_host)
            or (
                on_host
                and not entry.group
                and (entry.host in self.hosts or (entry.host in self.around and entry.kind != EntryKind.COMMAND))
            )
            or (of_group and not entry.host and (entry.group in self.around or entry.group in self.groups))
        )


def folded(entries: Iterable[Entry]) -> list[dict[str, Any]]:
    """Rows, the oldest first. `at` and `until`: of the first and the last host."""
    rows, last, ids = list[dict[str, Any]](), dict[object, dict[str, Any]](), set[str]()
    ordered, starts = sorted(entries, key=lambda entry: entry.at), dict[str, list[float]]()
    for entry in ordered:
        if entry.text.startswith(SUPERVISOR_STARTED):
            starts.setdefault(entry.host, []).append(entry.at)
    for entry in ordered:
        is_takeover = entry.text == RESTARTED and any(abs(entry.at - at) < TAKEOVER_S for at in starts.get(entry.host, ()))
        if is_takeover or (entry.id and entry.id in ids):
            continue
        ids.add(entry.id)
        row = last.get(same := (entry.kind, entry.group, entry.text, entry.by, bool(entry.host)))
        if row is None or not entry.host or entry.host in row["hosts"] or entry.at - row["until"] > TOGETHER_S:
            row = last[same] = {"at": entry.at, "kind": entry.kind, "group": entry.group, "hosts": {}, "what": entry.text, "by": entry.by}
            rows.append(row)
        row["until"] = entry.at
        row["hosts"] |= {entry.host: None} if entry.host else {}
    return [{**row, "hosts": list(row["hosts"])} for row in rows]
