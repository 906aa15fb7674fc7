"""Detect a service that passes its health check, but fails requests or keeps crashing."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import Final

from supervisor.model.timeline.core.entry import Entry, EntryCode, EntryKind
from supervisor.model.traffic.responses import Responses

RESPONSES_TOPIC: Final = "responses"
RELEASE_TOPIC: Final = "release"  # The errors began with the latest update.
OUTAGE_TOPICS: Final = (RESPONSES_TOPIC, RELEASE_TOPIC)  # Visitors are getting errors.
TRAFFIC_TOPIC: Final = "traffic"  # The latest update has handled too few requests.
PORT_TOPIC: Final = "closed port"  # The other hosts can no longer reach a web port.
CRASHES_TOPIC: Final = "crashes"
CRASH_PERIOD_S: Final = 300.0
REPEATED_CRASHES: Final = 2  # A single crash is a restart like any other.


def describe_outage(failing: Responses) -> str:
    return f"{_format_rate(failing)} of the requests fail"


def _format_rate(responses: Responses) -> str:
    """Round the error rate, so that the published text rarely changes."""
    return f"{float(f'{100 * responses.error_rate:.1g}'):g}%"


def describe_crashes(
    entries: Sequence[Entry], group: str, since: float, now: float, *, quiet_s: float = inf
) -> str:
    """Describe a group's repeated crashes on this host after the Unix time `since`, or return "".

    Crashes during a rollout are ignored, because the rollout handles them. All are ignored if the
    last one is older than `quiet_s`.
    """
    crashes = [
        entry
        for entry in entries
        if (entry.kind, entry.group, entry.rollout) == (EntryKind.CRASH, group, "")
        and entry.code != EntryCode.JOB_RUN
        and entry.at >= max(since, now - CRASH_PERIOD_S)
    ]
    if len(crashes) < REPEATED_CRASHES or now - crashes[-1].at > quiet_s:
        return ""
    return f"crashed {len(crashes)} times in {CRASH_PERIOD_S / 60:g} minutes: {crashes[-1].text}"
