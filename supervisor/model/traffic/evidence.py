"""Decide whether one set of responses is clearly worse than another.

Suppose that the new instance handles 10% of the requests. If it is as good as the old one, each
error comes from it with a probability of 10%, whatever causes the errors. The *evidence* is the
ratio by which the actual distribution of the errors is more likely if the new instance is worse.
This is a sequential probability ratio test with a mixture of alternatives. However often it is
evaluated, the evidence against a good instance exceeds N with a probability of at most 1/N (Ville's
inequality).
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

from supervisor.model.traffic.responses import Responses

# The alternatives: how many times as often the new instance fails, and the weight of each.
ERROR_RATIOS: Final = {1000.0: 0.5, 12.0: 0.3, 2.5: 0.2}
# The evidence that fails an update. Five errors on a side with 10% of the requests are enough.
CLEAR_EVIDENCE: Final = 20_000.0
# The evidence above which a comparison is extended. A single error on the candidate is enough, and
# so is a single pending request, until it has succeeded or failed.
SUSPICIOUS_EVIDENCE: Final = 1.7
BROKEN_RATE: Final = 0.2  # The tests of an error rate are tuned to detect this one.
MAIN_CLIENT_SHARE: Final = 0.25
# A smaller increase of the error rate is not worth a rollback, however certain it is.
ERROR_RATE_MARGIN: Final = 0.01
MIN_REQUESTS: Final = 10  # Fewer responses are no basis for a rate or a median.
# Medians are known only as powers of two, so a ratio of 4 means at least twice as slow.
SLOWDOWN: Final = 4
SLOW_MS: Final = 128  # Users do not notice a median below this bound.
# The evidence that the errors of a baseline have ended. With an error rate of 30%, about ten
# successful requests of the control are enough.
OUTDATED_EVIDENCE: Final = 10.0


class ErrorCounts(NamedTuple):
    """The errors of both sides while the new instance had a constant share of the requests."""

    share: float
    candidate: int
    control: int


def measure_evidence(periods: Sequence[ErrorCounts]) -> float:
    """Return the evidence that the new instance fails more often. A value of 1 means none."""
    evidence = 0.0
    for ratio, weight in ERROR_RATIOS.items():
        log_likelihood = sum(
            candidate * math.log(ratio) - (candidate + control) * math.log1p(share * (ratio - 1))
            for share, candidate, control in periods
        )
        evidence += weight * math.exp(min(log_likelihood, 100.0))  # The limit avoids an overflow.
    return evidence


def compare_rates(responses: Responses, rate: float, other_rate: float) -> float:
    """Return the log-likelihood ratio of two error rates. It is positive if `rate` fits better."""
    successes = max(0, responses.requests - responses.errors)
    error_score = responses.errors * math.log(rate / other_rate)
    return error_score + successes * math.log((1 - rate) / (1 - other_rate))


def measure_difference(first: Responses, second: Responses) -> float:
    """Return the log-likelihood ratio of two separate error rates to a common one.

    Unlike `measure_evidence`, this counts the successes too, so it tells high rates apart. It has
    no bound under repeated evaluation, so it may fail an update only once, at the end of a check.
    """
    return _measure_fit(first) + _measure_fit(second) - _measure_fit(first + second)


def _measure_fit(responses: Responses) -> float:
    """Return the log-likelihood of the responses at their own error rate."""
    counts = (responses.errors, responses.requests - responses.errors)
    return sum(count * math.log(count / responses.requests) for count in counts if count > 0)


def choose_reference(baseline: Responses, control: Responses) -> Responses:
    """Return the old release's responses, without a baseline whose errors have since ended."""
    if control.requests < MIN_REQUESTS or not has_higher_error_rate(baseline, control):
        return baseline + control
    is_outdated = measure_difference(baseline, control) >= math.log(OUTDATED_EVIDENCE)
    return control if is_outdated else baseline + control


def has_higher_error_rate(candidate: Responses, control: Responses) -> bool:
    return candidate.error_rate >= control.error_rate + ERROR_RATE_MARGIN


def describe_errors(candidate: Responses, control: Responses, control_name: str) -> str:
    return (
        f"{candidate.errors} of {candidate.requests} requests failed, compared with "
        f"{control.errors} of {control.requests} {control_name}"
    )


def describe_slowdown(candidate: Responses, control: Responses, control_name: str) -> str:
    """Describe how much slower the candidate responds, or return "" if it is not clearly slower."""
    if min(sum(candidate.latencies), sum(control.latencies)) < 2 * MIN_REQUESTS:
        return ""
    if candidate.median_ms <= SLOW_MS or candidate.median_ms < SLOWDOWN * control.median_ms:
        return ""
    return (
        f"the median response time is over {candidate.median_ms // 2} ms, compared with under "
        f"{control.median_ms} ms {control_name}"
    )


def discount_single_client(responses: Responses, earlier: Responses) -> Responses:
    """Return the responses without the errors that a single client may be provoking.

    The client with the most errors keeps only as many as the next one has. It keeps all if it had a
    large part of the `earlier` successes, as a load balancer does, or is almost the only client.
    """
    if not responses.errors:
        return responses
    worst = responses.client_errors.index(max(responses.client_errors))
    requests = earlier.client_requests[worst]
    successes = requests - earlier.client_errors[worst]
    other_requests = responses.requests - responses.client_requests[worst]
    is_main = successes >= max(
        MIN_REQUESTS, MAIN_CLIENT_SHARE * (earlier.requests - earlier.errors)
    )
    is_alone = max(other_requests, earlier.requests - requests) < MIN_REQUESTS <= requests
    if is_main or is_alone:
        return responses
    *_, second_most, most = sorted(responses.client_errors)
    return responses.without_errors(worst, most - second_most)


def measure_regression(after: Responses, before: Responses) -> float:
    """Return the evidence that more requests fail after an update than before it.

    The two periods differ in more than the release, so this is less reliable than a split.
    """
    after = discount_single_client(after, before)
    if before.requests < MIN_REQUESTS or not has_higher_error_rate(after, before):
        return 0.0
    share = after.requests / (after.requests + before.requests)
    return measure_evidence([ErrorCounts(share, after.errors, before.errors)])
