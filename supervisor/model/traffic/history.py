"""Keep a service's recent responses, in a window that is sized by requests as well as by time."""

from __future__ import annotations

from collections import deque
from itertools import takewhile
from typing import Final, NamedTuple

from supervisor.model.traffic import evidence
from supervisor.model.traffic.responses import NO_RESPONSES, Responses

# The history covers at least this period and this many requests. No sample is empty, so the number
# of requests also limits its length.
HISTORY_S: Final = 300.0
HISTORY_REQUESTS: Final = 1000
SAMPLE_S: Final = 5.0
LATEST_REQUESTS: Final = 20  # These show whether a service is failing just before its update.
# Earlier errors are over if this many more should have occurred since the last one.
MISSING_ERRORS: Final = 7


class Sample(NamedTuple):
    at: float
    responses: Responses


class ResponseHistory:
    """The recent responses of one service group on one host."""

    def __init__(self) -> None:
        self._samples: deque[Sample] = deque()
        self.window = NO_RESPONSES  # The sum of the samples.
        self.total = NO_RESPONSES  # This includes the discarded samples.

    def add(self, responses: Responses, now: float) -> None:
        self.total += responses
        self.window += responses
        samples = self._samples
        if samples and (now - samples[-1].at < SAMPLE_S or not responses.requests):
            samples[-1] = Sample(samples[-1].at, samples[-1].responses + responses)
        else:
            samples.append(Sample(now, responses))
        while (
            now - samples[0].at > HISTORY_S
            and self.window.requests - samples[0].responses.requests >= HISTORY_REQUESTS
        ):
            self.window -= samples.popleft().responses

    def discard_since(self, since: float) -> None:
        """Keep the responses of an update that was rolled back out of the next baseline."""
        while self._samples and self._samples[-1].at + SAMPLE_S > since:
            self.window -= self._samples.pop().responses

    def get_recent(self, since: float, min_requests: int = 0) -> Responses:
        """Return the responses since a time, and earlier ones until there are `min_requests`."""
        recent = NO_RESPONSES
        for at, responses in reversed(self._samples):
            if at < since and recent.requests >= min_requests:
                break
            recent += responses
        return recent

    def choose_baseline(self, now: float) -> Responses:
        """Return the whole window, or only its end if an outage has begun or ended in it."""
        newest_first = (sample.responses for sample in reversed(self._samples))
        flawless = sum(takewhile(lambda sample: not sample.errors, newest_first), NO_RESPONSES)
        if flawless.requests * self.window.error_rate >= MISSING_ERRORS:
            return flawless
        latest = self.get_recent(now - SAMPLE_S, LATEST_REQUESTS)
        if evidence.measure_regression(latest, self.window - latest) >= evidence.CLEAR_EVIDENCE:
            return latest
        return self.window
