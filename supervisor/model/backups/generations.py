"""Number the generations of a data set. Each restore or move of its data begins a new one.

A generation's number is the UTC time at which it began, in the form of a release number, but it is
always higher than every generation that its author has seen. The clock therefore only orders the
generations of hosts that know nothing of each other.
"""

from collections.abc import Iterable
from datetime import UTC, datetime


def format_generation(moment: float) -> int:
    return int(datetime.fromtimestamp(moment, UTC).strftime("%Y%m%d%H%M%S"))


def choose_next_generation(known_generations: Iterable[int], now_s: float) -> int:
    return max(format_generation(now_s), *(generation + 1 for generation in known_generations))
