"""Format the state of services in CloudWatch's embedded metric format.

CloudWatch extracts the metrics from log lines. See "Specification: Embedded metric format" in the
CloudWatch user guide.
"""

from __future__ import annotations

import json
from typing import Final

from msgspec import Struct

NAMESPACE: Final = "Stead"
# These dimensions allow alarms on a whole group or on a single host.
DIMENSIONS: Final = (("ring", "group"), ("ring", "group", "host"))


class ServiceReading(Struct, frozen=True, kw_only=True):
    """A snapshot of one service's state.

    `restarts` is the number of restarts caused by failures since the service was loaded.
    """

    group: str
    up: bool
    ready: bool
    healthy: bool
    restarts: int


def format_metric_line(
    reading: ServiceReading, *, ring: str, host: str, at_ms: int, restarts_before: int
) -> str:
    """Format a reading as a log line that counts the restarts since the previous line."""
    values = {
        "up": int(reading.up),
        "ready": int(reading.ready),
        "healthy": int(reading.healthy),
        "restarts": max(0, reading.restarts - restarts_before),
    }
    directive = {
        "Namespace": NAMESPACE,
        "Dimensions": [list(names) for names in DIMENSIONS],
        "Metrics": [{"Name": name, "Unit": "Count"} for name in values],
    }
    return json.dumps(
        {
            "_aws": {"Timestamp": at_ms, "CloudWatchMetrics": [directive]},
            "ring": ring or "none",
            "group": reading.group,
            "host": host,
            **values,
        }
    )
