"""Decide, step by step, whether a new instance handles real requests as well as the old one.

The reverse proxy gives the new instance, the *candidate*, a `share` of the requests and counts the
responses. Its counters restart whenever `round` changes. There are two ways to compare them:

- `SplitComparison` has instances of the old release serve the remaining requests at the same time.
  They are the *control*. An outage or a malicious client affects both sides alike.
- `BaselineComparison` gives the candidate all requests, and compares its responses with those
  before the update. It leaves the errors to judge.py, which also sees those of other hosts.
"""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec import Struct, field

from supervisor.model.traffic import evidence
from supervisor.model.traffic.evidence import CLEAR_EVIDENCE, SUSPICIOUS_EVIDENCE, ErrorCounts
from supervisor.model.traffic.judge import UpdateJudge
from supervisor.model.traffic.responses import NO_SPLIT_RESPONSES, Responses, SplitResponses


class ShiftStep(NamedTuple):
    """A step of the traffic shift.

    `time_fraction` is the step's part of the comparison's duration, and `requests` is the number of
    requests that the candidate should handle during the step.
    """

    share: float
    time_fraction: float
    requests: int


# An error rate of 20% goes unnoticed in these 40 requests with a probability of 0.01%. A larger
# share would need more failed requests for the same evidence.
STEPS: Final = (ShiftStep(0.1, 0.25, 5), ShiftStep(0.25, 0.75, 35))
EXTENSION_MAX_S: Final = 60.0
# The evidence that fails an update once the extension has run out, which happens only with little
# traffic.
FINAL_EVIDENCE: Final = 1_000.0
# The candidate's share while the judge examines the other hosts, and while it confirms errors.
CONTROL_CHECK_SHARE: Final = 0.1
CONFIRMATION_SHARE: Final = 0.9
CONTROL_NAME: Final = "on the other instances"
BASELINE_NAME: Final = "before the update"


class TrafficVerdict(Struct, frozen=True):
    """The state of a comparison. `failure` describes why the candidate is worse, if it is.

    A pass `is_inconclusive` if the time for more evidence has run out.
    """

    is_final: bool = False
    failure: str = ""
    is_inconclusive: bool = False


UNDECIDED: Final = TrafficVerdict()
PASSED: Final = TrafficVerdict(is_final=True)
INCONCLUSIVE: Final = TrafficVerdict(is_final=True, is_inconclusive=True)


def fail(reason: str) -> TrafficVerdict:
    return TrafficVerdict(is_final=True, failure=reason)


@dataclass(slots=True, kw_only=True)
class SplitComparison:
    """A comparison with a control, during which the candidate's share grows in steps.

    It lasts at least `min_duration_s`. If the candidate has not handled enough requests by then, it
    lasts up to `patience_s`.
    """

    started_at: float
    min_duration_s: float
    patience_s: float
    judge: UpdateJudge = dataclasses.field(default_factory=UpdateJudge)
    checks_latency: bool = False
    round: int = 0
    _rounds: list[SplitResponses] = dataclasses.field(
        default_factory=list
    )  # Those that have ended.
    _round_began_s: float = 0.0  # This is relative to `started_at`.

    @property
    def share(self) -> float:
        return STEPS[self.round].share

    def set_patience(self, patience_s: float) -> None:
        self.patience_s = patience_s

    def update(self, responses: SplitResponses, now: float) -> TrafficVerdict:
        """Evaluate the responses of the current round, and begin the next round if it is due."""
        rounds = [*self._rounds, responses]
        total = sum(rounds, NO_SPLIT_RESPONSES)
        weight = 0.0
        if evidence.has_higher_error_rate(total.candidate, total.control):
            weight = evidence.measure_evidence(
                [
                    ErrorCounts(step.share, counts.candidate.errors, counts.control.errors)
                    for step, counts in zip(STEPS, rounds, strict=False)
                ]
            )
        elapsed_s = now - self.started_at
        may_extend = elapsed_s < max(self.min_duration_s, self.patience_s) + EXTENSION_MAX_S
        if weight >= (CLEAR_EVIDENCE if may_extend else FINAL_EVIDENCE):
            return fail(evidence.describe_errors(total.candidate, total.control, CONTROL_NAME))
        if self.judge.regression:
            return UNDECIDED if may_extend else fail(self.judge.regression)
        pending = ErrorCounts(self.share, responses.candidate_pending, responses.control_pending)
        is_hanging = evidence.measure_evidence([pending]) >= SUSPICIOUS_EVIDENCE
        is_suspicious = may_extend and (
            weight >= SUSPICIOUS_EVIDENCE or is_hanging or self.judge.is_confirming
        )
        if is_suspicious or not self._is_round_over(responses, elapsed_s):
            return UNDECIDED
        if self.round < len(STEPS) - 1:
            self._rounds, self._round_began_s = rounds, elapsed_s
            self.round += 1
            return UNDECIDED
        # Latency is judged last, because a new instance is slow until its caches are warm.
        slowdown = evidence.describe_slowdown(total.candidate, total.control, CONTROL_NAME)
        if self.checks_latency and slowdown:
            return fail(slowdown)
        return PASSED if may_extend else INCONCLUSIVE

    def _is_round_over(self, responses: SplitResponses, elapsed_s: float) -> bool:
        step = STEPS[self.round]
        has_enough = responses.candidate.requests >= step.requests
        duration_s = max(self.min_duration_s, 0.0 if has_enough else self.patience_s)
        return elapsed_s - self._round_began_s >= step.time_fraction * duration_s


class BaselineComparison(Struct, kw_only=True):
    """A comparison with the responses before the update, which lasts at least `duration_s`.

    It is extended while the judge needs more evidence, or most requests are still waiting for their
    response. Other hosts get a share of the requests only to confirm errors, because many
    applications treat requests from another host's proxy differently.
    """

    started_at: float
    duration_s: float
    baseline: Responses
    judge: UpdateJudge = field(default_factory=UpdateJudge)
    checks_latency: bool = False
    round: int = 0

    @property
    def share(self) -> float:
        if not self.judge.is_confirming:
            return 1.0
        return CONTROL_CHECK_SHARE if self.judge.needs_control else CONFIRMATION_SHARE

    def update(self, responses: SplitResponses, now: float) -> TrafficVerdict:
        candidate = responses.candidate
        elapsed_s = now - self.started_at
        if elapsed_s >= self.duration_s + EXTENSION_MAX_S:
            return fail(self.judge.regression) if self.judge.regression else INCONCLUSIVE
        is_hanging = responses.candidate_pending > max(evidence.MIN_REQUESTS, candidate.requests)
        if self.judge.is_suspicious or is_hanging or elapsed_s < self.duration_s:
            return UNDECIDED
        slowdown = evidence.describe_slowdown(candidate, self.baseline, BASELINE_NAME)
        return fail(slowdown) if self.checks_latency and slowdown else PASSED
