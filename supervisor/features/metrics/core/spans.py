"""Define the three retention periods for metrics, each with a fixed number of time steps.

Steps are numbered from the Unix epoch, and each number maps to one slot in the metrics file. A
clock jump therefore overwrites only individual steps, and data recorded for one time is never shown
for another.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

SAMPLE_S: Final = 60
# Sampling happens this long after the full minute, so that an early timer does not fire twice.
SAMPLE_OFFSET_S: Final = 0.5
SAMPLE_READY_S: Final = 3.0  # A sample can be read this long after the full minute.


class Span(Struct, frozen=True, kw_only=True):
    """A retention period. `first_slot` is the index of its first slot in the metrics file."""

    name: str
    step_s: int
    steps: int
    first_slot: int

    def step_at(self, unix_time: float) -> int:
        return max(0, int(unix_time // self.step_s))

    def get_slot(self, step: int) -> int:
        return self.first_slot + step % self.steps

    def get_visible_steps(self, unix_time: float) -> range:
        """Return the steps to display at the given time, ending with that of the latest sample."""
        last = self.step_at(unix_time - SAMPLE_S - SAMPLE_READY_S)
        return range(last - self.steps + 1, last + 1)


HOUR: Final = Span(name="hour", step_s=SAMPLE_S, steps=60, first_slot=0)
DAY: Final = Span(name="day", step_s=900, steps=96, first_slot=HOUR.steps)
WEEK: Final = Span(name="week", step_s=7200, steps=84, first_slot=HOUR.steps + DAY.steps)
SPANS: Final = {span.name: span for span in (HOUR, DAY, WEEK)}
SLOT_COUNT: Final = sum(span.steps for span in SPANS.values())


def seconds_until_sample(unix_time: float) -> float:
    """Return the number of seconds until the next sample.

    All hosts sample on the full minute so that their values can be summed.
    """
    return SAMPLE_S - unix_time % SAMPLE_S + SAMPLE_OFFSET_S
