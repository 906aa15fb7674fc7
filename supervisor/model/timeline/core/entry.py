"""Serialize the entries of the event timeline.

An entry is the record of one event on one host. All readers see the same text, so an entry never
contains configuration values.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from enum import StrEnum

from steadlib.fields import shallow_dict
from supervisor.base.text import coerce_timestamp


class EntryKind(StrEnum):
    ROLLOUT = "rollout"
    CONFIGURATION = "configuration"
    START = "start"  # This includes restarts and release changes.
    STOP = "stop"
    CRASH = "crash"  # This includes failed job runs.
    HEALTH = "health"
    MEMBERSHIP = "membership"
    COMMAND = "command"
    LEADER = "leader"


class EntryCode(StrEnum):
    """A machine-readable classification of an event, in addition to its kind."""

    INFO = "info"
    PROBLEM = "problem"  # Every crash is a problem, whatever its code.
    OUT_OF_MEMORY = "oom"
    JOB_RUN = "job"  # The crash is a failed run of a job.
    RESTART = "restart"
    SUPERVISOR_START = "boot"


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """One event in the timeline.

    - `at` is a Unix time from the clock of the host where the event occurred.
    - `kind` is an EntryKind value, or a kind added by a newer version.
    - `group` and `host` are empty if the event does not concern one service group or one host.
    - `by` is the user who caused the event, if any.
    - `id` is set for events that can be read from the ring more than once. It is the same on all
      hosts.
    - `rollout` is the ID of the rollout that the event belongs to, if any.
    - `is_new_instance` is true if the host reported a different process, which confirms a restart.
    """

    at: float
    kind: str
    text: str
    group: str = ""
    host: str = ""
    by: str = ""
    id: str = ""
    rollout: str = ""
    is_new_instance: bool = False
    code: str = EntryCode.INFO

    def to_json_line(self) -> bytes:
        """Serialize the entry as a line of JSON, omitting empty fields."""
        fields = {key: value for key, value in shallow_dict(self).items() if value}
        return json.dumps(fields).encode() + b"\n"


def _classify_stored_text(kind: str, text: str) -> str:
    """Return the code of a stored entry that has none. The phrases are those of such entries."""
    if text.startswith("its supervisor started"):
        return "boot"
    if text == "restarted":
        return "restart"
    is_problem = kind == "crash" or (kind, text) == ("membership", "is unreachable")
    if kind == "health":
        is_problem = text != "serves again" and not text.endswith(": resolved")
    elif kind == "rollout":
        subject, _, result = text.partition(": ")
        is_problem = not subject.endswith(" began") and result.startswith(
            ("rolled back", "aborted")
        )
    return "problem" if is_problem else "info"


def parse(line: bytes) -> Entry | None:
    """Parse a line, or return None if it is corrupt, as it may be after a power failure."""
    try:
        fields = json.loads(line)
        texts = {
            key: str(fields.get(key, ""))
            for key in ("kind", "text", "group", "host", "by", "id", "rollout", "code")
        }
    except ValueError, AttributeError, RecursionError:
        return None
    texts["code"] = texts["code"] or _classify_stored_text(texts["kind"], texts["text"])
    is_new_instance = fields.get("is_new_instance") is True
    at = coerce_timestamp(fields.get("at"))
    if not at:
        return None
    return Entry(at=at, is_new_instance=is_new_instance, **texts)
