"""DESCRIBE ME."""

from __future__ import annotations

from supervisor.model.traffic.responses import (
    ZEROS,
    Responses,
)


def from_one_client(requests, errors=0, *, bucket=0, latency_bucket=3):
    def place(count, index):
        return (*ZEROS[:index], count, *ZEROS[index + 1 :])

    return Responses(
        place(requests, bucket), place(errors, bucket), place(requests, latency_bucket)
    )
