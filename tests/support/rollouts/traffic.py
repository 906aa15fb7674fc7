"""A factory for the HTTP response counters that a rollout's traffic check evaluates."""

from __future__ import annotations

from supervisor.model.traffic.responses import (
    ZEROS,
    Responses,
)


def from_one_client(requests, errors=0, *, bucket=0, latency_bucket=3):
    """Return counters with all requests in one client bucket and one latency bucket."""

    def fill_bucket(count, index):
        return (*ZEROS[:index], count, *ZEROS[index + 1 :])

    return Responses(
        fill_bucket(requests, bucket),
        fill_bucket(errors, bucket),
        fill_bucket(requests, latency_bucket),
    )
