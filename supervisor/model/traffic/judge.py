"""Decide from the responses of all hosts whether an update fails more requests than its base.

The same judge runs from the start of a rollout until after its end, so no evidence is lost between
hosts or phases. A failure takes two steps:

1. The update is *suspected* when its error rate is probably higher than that of the old release.
2. After a pause, in which a brief disturbance ends, a sequential test on new requests confirms or
   dismisses the suspicion. It is also dismissed if the old instances have begun to fail too.

With little traffic, a check can run out of time before the second step ends. It then fails if the
responses so far are clearly worse (`regression`).

The old release's errors before the update count only while its instances still have them.
"""

from __future__ import annotations

import math
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from supervisor.model.traffic import evidence
from supervisor.model.traffic.evidence import BROKEN_RATE, SUSPICIOUS_EVIDENCE
from supervisor.model.traffic.outage import OutageDetector, Recovery
from supervisor.model.traffic.responses import Responses
from supervisor.model.traffic.tally import Tally
from supervisor.model.verdict import Level

# An error rate of 20% goes unnoticed in this many requests with a probability of 0.01%.
ENOUGH_REQUESTS: Final = 40
PROBABLE_EVIDENCE: Final = 50.0
# A short baseline never yields that evidence. This many errors are then suspected if their rate is
# high, and a multiple of the earlier one.
SUSPECTED_ERRORS: Final = 4
HIGH_RATE: Final = 0.1
HIGH_RATIO: Final = 3
# The log-likelihood ratios that end the second step. A report needs less than a rollback.
CONFIRMING_SCORE: Final = math.log(1000)
REPORTING_SCORE: Final = math.log(300)
# The log-likelihood ratios at which a much higher error rate extends a check, and at which it fails
# one that has run out of time.
EXTENDING_SCORE: Final = math.log(5)
REGRESSION_SCORE: Final = math.log(100)
REGRESSION_ERRORS: Final = 3  # Fewer errors can be a single brief disturbance.
DISMISSING_SCORE: Final = -math.log(100_000)
PAUSE_S: Final = 2.5
PAUSE_WITH_CONTROL_S: Final = 1.2  # The control reveals a longer disturbance.
CONTROL_REQUESTS: Final = 15  # An outage that fails 20% of the requests shows in 96% of such sets.
CONTROL_WAIT_S: Final = 20.0  # The hosts with the old release may get no requests.
NORMAL_RATE_RANGE: Final = (0.001, 0.85)  # The lower bound keeps one error from confirming.
# For a report, but not for a rollback, a shorter baseline is padded with successful requests.
ASSUMED_REQUESTS: Final = 100
OLD_RELEASE_NAME: Final = "without the update"


class Suspicion(Struct):
    """Errors that await confirmation. The counters are those at its start and after the pause."""

    since: float
    excess_rate: float
    reference: Responses
    control: Responses
    candidate: Responses | None = None

    def measure_score(self, responses: Responses, normal_rate: float) -> float:
        """Return how much better the suspected error rate fits than the normal one."""
        excess_rate = max(self.excess_rate, normal_rate, evidence.ERROR_RATE_MARGIN)
        broken_rate = normal_rate + min(excess_rate, BROKEN_RATE * (1 - normal_rate))
        return evidence.compare_rates(responses, broken_rate, normal_rate)


class UpdateJudge:
    """The verdict on one update.

    `is_suspicious` means that there are errors that need more evidence, and `needs_control` that
    requests should go to the old instances for now. `regression` describes the errors while they
    are too many to end a check with a pass, even though they are not confirmed.
    """

    def __init__(self) -> None:
        self.is_suspicious = self.needs_control = False
        self.regression = ""
        self._has_passed = False
        self._latest = Tally()
        self._excused = Tally()  # The responses that no longer count.
        self._shared_outage: Recovery | None = None  # This is set while the control fails too.
        self._suspicion: Suspicion | None = None
        self._recovery: Recovery | None = None

    @property
    def level(self) -> Level:
        if self._recovery is not None:
            return Level.FAILED
        return Level.PASSED if self._has_passed and not self.is_confirming else Level.UNVERIFIED

    @property
    def is_confirming(self) -> bool:
        return self._suspicion is not None

    def restore_failure(self, tally: Tally) -> None:
        """Resume with a failure that was confirmed before the supervisor restarted."""
        self._latest = tally
        normal_rate = estimate_normal_rate(tally.reference, ASSUMED_REQUESTS)
        self._recovery = Recovery(tally.candidate, normal_rate)

    def excuse(self, tally: Tally) -> None:
        """Disregard the responses so far. A failure that is already confirmed remains."""
        self._latest = tally
        if tally.control.errors == self._excused.control.errors:
            tally = replace(tally, control=self._excused.control)  # It remains a valid reference.
        self._excused = tally
        self._suspicion = None
        self.is_suspicious = self.needs_control = False
        self.regression = ""

    def update(
        self, tally: Tally, now: float, *, can_roll_back: bool, has_control: bool, lag_s: float
    ) -> None:
        """Judge the pooled tally, in which other hosts' errors appear up to `lag_s` late."""
        previous, self._latest = self._latest, tally
        if self._recovery is not None:
            if self._recovery.update(tally.candidate - previous.candidate):
                self._recovery = None
                self.excuse(tally)
            return
        if self._shared_outage is not None:
            added = (tally.control + tally.candidate) - (previous.control + previous.candidate)
            if self._shared_outage.update(added):
                self._shared_outage = None
            self.excuse(tally)
            return
        if self._suspicion is None and tally != previous:
            self._look_for_errors(tally, now)
        if tally != previous:
            self._look_for_regression(tally)
        if (suspicion := self._suspicion) is None:
            return
        pause_s = lag_s + (PAUSE_WITH_CONTROL_S if has_control else PAUSE_S)
        if suspicion.candidate is None and now - suspicion.since >= pause_s:
            suspicion.candidate = tally.candidate
        control = tally.control - suspicion.control
        lacks_control = (
            control.requests < CONTROL_REQUESTS and now - suspicion.since < CONTROL_WAIT_S
        )
        self.needs_control = has_control and (suspicion.candidate is None or lacks_control)
        if suspicion.candidate is not None:
            candidate = tally.candidate - suspicion.candidate
            self._confirm(suspicion, candidate, control, can_roll_back=can_roll_back)

    def _look_for_errors(self, tally: Tally, now: float) -> None:
        candidate = tally.candidate - self._excused.candidate
        reference = evidence.choose_reference(tally.baseline, tally.control - self._excused.control)
        weight = evidence.measure_regression(candidate, reference)
        counted = evidence.discount_single_client(candidate, reference + candidate)
        is_high = counted.error_rate >= max(HIGH_RATE, HIGH_RATIO * reference.error_rate)
        self.is_suspicious = (
            is_high
            or weight >= SUSPICIOUS_EVIDENCE
            or measure_large_increase(counted, reference) >= EXTENDING_SCORE
        )
        if weight >= PROBABLE_EVIDENCE or (is_high and counted.errors >= SUSPECTED_ERRORS):
            excess_rate = candidate.error_rate - reference.error_rate
            self._suspicion = Suspicion(now, excess_rate, reference, tally.control)
        elif candidate.requests >= ENOUGH_REQUESTS and not self.is_suspicious:
            self._has_passed = True

    def _look_for_regression(self, tally: Tally) -> None:
        candidate = tally.candidate - self._excused.candidate
        control = tally.control - self._excused.control
        reference = evidence.choose_reference(tally.baseline, control)
        counted = evidence.discount_single_client(candidate, tally.baseline + control)
        # An outage of both releases shows in the control's responses since the errors began.
        recent_control = tally.control - self._suspicion.control if self._suspicion else control
        is_regression = (
            counted.errors >= REGRESSION_ERRORS
            and measure_large_increase(counted, reference) >= REGRESSION_SCORE
            and not has_control_errors(recent_control, counted, reference)
        )
        self.regression = ""
        if is_regression:
            self.regression = evidence.describe_errors(candidate, reference, OLD_RELEASE_NAME)

    def _confirm(
        self, suspicion: Suspicion, candidate: Responses, control: Responses, *, can_roll_back: bool
    ) -> None:
        reference = suspicion.reference
        # A client that only ever gets errors cannot cause a rollback.
        known = reference + (control if can_roll_back else self._latest.candidate)
        counted = evidence.discount_single_client(candidate, known)
        normal_rate = estimate_normal_rate(reference, ASSUMED_REQUESTS)
        score = suspicion.measure_score(counted, normal_rate)
        is_confirmed = score >= REPORTING_SCORE
        if can_roll_back:
            highest_rate = estimate_normal_rate(
                reference if control.errors else reference + control
            )
            is_confirmed = suspicion.measure_score(counted, highest_rate) >= CONFIRMING_SCORE
        if score <= DISMISSING_SCORE:
            self.excuse(self._latest)
        elif not is_confirmed or self.needs_control:
            return
        elif evidence.measure_regression(control, reference) >= PROBABLE_EVIDENCE:
            self._shared_outage = Recovery(
                control, max(normal_rate, control.error_rate / HIGH_RATIO)
            )
            self.excuse(self._latest)
        elif not has_control_errors(control, candidate, reference):
            self._recovery = Recovery(candidate, normal_rate)


class UnconfirmedOutage:
    """An outage of only the update, while the judge lacks the requests to decide about it."""

    def __init__(self) -> None:
        self.since: float | None = None
        self._detector = OutageDetector()
        self._latest = Tally()

    def update(self, tally: Tally, now: float, *, is_suspected: bool) -> float:
        """Count the pooled tally, and return how long the outage has lasted."""
        previous, self._latest = self._latest, tally
        self._detector.update(tally.candidate - previous.candidate, tally.baseline + tally.control)
        is_shared = (
            evidence.measure_regression(tally.control, tally.baseline) >= SUSPICIOUS_EVIDENCE
            or tally.reference.error_rate >= HIGH_RATE
        )
        if not is_suspected or is_shared or self._detector.failing is None:
            self.since = None
        elif self.since is None:
            self.since = now
        return 0.0 if self.since is None else now - self.since


def measure_large_increase(candidate: Responses, reference: Responses) -> float:
    """Return the log-likelihood ratio for a much higher error rate, or 0 if it is not."""
    is_much_higher = candidate.error_rate >= reference.error_rate + BROKEN_RATE
    if reference.requests < evidence.MIN_REQUESTS or not is_much_higher:
        return 0.0
    return evidence.measure_difference(candidate, reference)


def has_control_errors(control: Responses, candidate: Responses, reference: Responses) -> bool:
    """Return whether the control's error rate is closer to the candidate's than to the usual."""
    return 2 * control.error_rate > candidate.error_rate + reference.error_rate


def estimate_normal_rate(reference: Responses, min_requests: int = 1) -> float:
    """Return an upper estimate of the old release's error rate, which few requests make high."""
    errors = reference.errors + 1.5 * math.sqrt(reference.errors) + 2
    lowest, highest = NORMAL_RATE_RANGE
    rate = max(lowest, reference.error_rate, errors / max(min_requests, reference.requests))
    return min(rate, highest)
