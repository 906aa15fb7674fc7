"""Detect a service that passes its health check, but fails requests or keeps crashing.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from supervisor.model.timeline.core.entry import Entry, EntryKind
from supervisor.model.traffic import evidence
from supervisor.model.traffic.responses import Responses

RESPONSES_TOPIC: Final = "responses"
CRASHES_TOPIC: Final = "crashes"
OUTAGE_ERROR_RATE: Final = 0.5
CRASH_PERIOD_S: Final = 300.0
REPEATED_CRASHES: Final = 2  # A single crash is a restart like any other.


def describe_outage(recent: Responses, earlier: Responses) -> str:
    """Describe the recent responses if most of them have failed, or else return ""."""
    counted = evidence.discount_single_client(recent, earlier)
    if counted.requests < evidence.MIN_REQUESTS or counted.error_rate < OUTAGE_ERROR_RATE:
        return ""
    return f"{_format_rate(recent)} of the requests fail"


def describe_regression(recent: Responses, baseline: Responses, update: str) -> str:
    """Describe the recent responses if they are clearly worse than before an update."""
    if evidence.measure_regression(recent, baseline) < evidence.CLEAR_EVIDENCE:
        return ""
    return (
        f"{_format_rate(recent)} of the requests fail since the update to {update}, compared with "
        f"{_format_rate(baseline)} before"
    )


def _format_rate(responses: Responses) -> str:
    """Round the error rate, so that the published text rarely changes."""
    return f"{float(f'{100 * responses.error_rate:.1g}'):g}%"


def describe_crashes(entries: Sequence[Entry], group: str, since: float, now: float) -> str:
    """Describe a group's repeated crashes on this host after the Unix time `since`, or return "".

    Crashes during a rollout are ignored, because the rollout handles them.
    """
    crashes = [
        entry
        for entry in entries
        if (entry.kind, entry.group, entry.rollout) == (EntryKind.CRASH, group, "")
        and entry.at >= max(since, now - CRASH_PERIOD_S)
    ]
    if len(crashes) < REPEATED_CRASHES:
        return ""
    return f"crashed {len(crashes)} times in {CRASH_PERIOD_S / 60:g} minutes: {crashes[-1].text}"
