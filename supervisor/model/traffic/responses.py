"""Parse and combine the reverse proxy's response counters.

The proxy writes a JSON object with one entry for each service group:

    requests, errors                  The responses, and the 5xx responses among them.
    client_requests, client_errors    The same counts in 16 buckets, by a hash of the client's IP.
    latencies                         A histogram. Bucket n counts the responses below 2^n ms.
    pending                           The requests of a split that have no response yet.
    split                             During an update: `id`, and the counters of the `candidate`
                                      and the `control` (see `TrafficSplit`).

Older proxies write only `requests` and `errors`.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import accumulate
from operator import add
from typing import Final

from msgspec import Struct

BUCKETS: Final = 16
ZEROS: Final = (0,) * BUCKETS


class Responses(Struct, frozen=True):
    """The responses of a service in some period. See the module's docstring for the fields."""

    client_requests: tuple[int, ...] = ZEROS
    client_errors: tuple[int, ...] = ZEROS
    latencies: tuple[int, ...] = ZEROS

    @property
    def requests(self) -> int:
        return sum(self.client_requests)

    @property
    def errors(self) -> int:
        return sum(self.client_errors)

    @property
    def error_rate(self) -> float:
        return self.errors / max(1, self.requests)

    @property
    def median_ms(self) -> int:
        """The upper bound of the latency bucket that holds the median."""
        half = sum(self.latencies) / 2
        totals = accumulate(self.latencies)
        return 1 << next(bucket for bucket, total in enumerate(totals) if total >= half)

    def to_wire(self) -> dict[str, list[int]]:
        """Encode the counts for `parse_responses`, without the latencies."""
        return {"client_requests": [*self.client_requests], "client_errors": [*self.client_errors]}

    def __add__(self, other: Responses) -> Responses:
        return self._combine(other, add)

    def __sub__(self, earlier: Responses) -> Responses:
        return self._combine(earlier, lambda now, before: now - before if now > before else 0)

    def _combine(self, other: Responses, operation: Callable[[int, int], int]) -> Responses:
        if other == NO_RESPONSES:
            return self
        return Responses(
            tuple(map(operation, self.client_requests, other.client_requests, strict=False)),
            tuple(map(operation, self.client_errors, other.client_errors, strict=False)),
            tuple(map(operation, self.latencies, other.latencies, strict=False)),
        )

    def without_errors(self, bucket: int, count: int) -> Responses:
        """Return the counts without some failed requests of one client bucket."""
        removed = (*ZEROS[:bucket], count, *ZEROS[bucket + 1 :])
        return self - Responses(removed, removed)


NO_RESPONSES: Final = Responses()


class SplitResponses(Struct, frozen=True):
    """The responses of both sides of a split."""

    candidate: Responses = NO_RESPONSES
    control: Responses = NO_RESPONSES
    candidate_pending: int = 0
    control_pending: int = 0

    def __add__(self, other: SplitResponses) -> SplitResponses:
        return SplitResponses(
            self.candidate + other.candidate,
            self.control + other.control,
            self.candidate_pending + other.candidate_pending,
            self.control_pending + other.control_pending,
        )


NO_SPLIT_RESPONSES: Final = SplitResponses()


class GroupCounters(Struct, frozen=True):
    """One proxy instance's counters for a service group."""

    total: Responses
    split_id: str = ""
    split: SplitResponses = NO_SPLIT_RESPONSES


def parse_group_counters(entry: object) -> GroupCounters | None:
    """Parse a group's entry in a counter file, or return None if it is invalid."""
    if not isinstance(entry, dict) or (total := parse_responses(entry)) is None:
        return None
    match entry.get("split"):
        case {"id": str(split_id), "candidate": dict(raw_candidate), "control": dict(raw_control)}:
            candidate, control = parse_responses(raw_candidate), parse_responses(raw_control)
            pending = raw_candidate.get("pending", 0), raw_control.get("pending", 0)
            if candidate is not None and control is not None and all(map(_is_count, pending)):
                return GroupCounters(total, split_id, SplitResponses(candidate, control, *pending))
        case _:
            pass
    return GroupCounters(total)


def parse_responses(entry: object) -> Responses | None:
    if not isinstance(entry, dict):
        return None
    # The counts of an older proxy are treated as those of a single client.
    histograms = [
        entry.get("client_requests", [entry.get("requests"), *ZEROS[1:]]),
        entry.get("client_errors", [entry.get("errors"), *ZEROS[1:]]),
        entry.get("latencies", [*ZEROS]),
    ]
    valid = [
        tuple(counts)
        for counts in histograms
        if isinstance(counts, list) and len(counts) == BUCKETS and all(map(_is_count, counts))
    ]
    return Responses(*valid) if len(valid) == len(histograms) else None


def _is_count(value: object) -> bool:
    return type(value) is int and 0 <= value < 1 << 63
