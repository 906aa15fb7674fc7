"""The kinds of traffic that the services on this host can receive."""

from __future__ import annotations

from enum import StrEnum


class Traffic(StrEnum):
    """The traffic that may reach a host's services."""

    ALL = "all"
    RING = "ring"  # Requests from other members, but not from load balancers.
    NONE = "none"
