"""Tests for the baseline traffic with which a new release is compared, and for encoding tallies."""

import pytest

from steadlib.wire import decode_map, encode
from supervisor.model.traffic.history import HISTORY_REQUESTS, ResponseHistory
from supervisor.model.traffic.tally import Tally
from supervisor.model.verdict import Level
from tests.support.rollouts.traffic import from_one_client


def choose_baseline(errors_by_hour):
    """Return the baseline after 20 requests per hour, with the given numbers of errors."""
    history = ResponseHistory()
    for hour, errors in enumerate(errors_by_hour):
        history.add(from_one_client(20, errors), hour * 3600)
    return history.choose_baseline(len(errors_by_hour) * 3600)


def test_history_is_limited_by_request_count_not_age():
    assert choose_baseline([0] * 80).requests == HISTORY_REQUESTS


@pytest.mark.parametrize(
    ("errors", "rate"),
    [
        ([0] * 9 + [20], 1),  # An outage has just begun, so only the last hour counts.
        ([20] + [0] * 9, 0),  # An outage that has ended is ignored.
        ([2, 0] * 5, 0.05),  # Steady errors are averaged: 10 in 200 requests.
    ],
)
def test_the_baseline_describes_the_service_just_before_its_update(errors, rate):
    assert choose_baseline(errors).error_rate == rate


def test_a_tally_is_decoded_unless_it_is_invalid():
    """A tally holds a host's response counts during a rollout."""
    tally = Tally(candidate=from_one_client(9, errors=2), level=Level.FAILED)
    wire = decode_map(encode(tally.to_wire()), subject="tally", limit=1000)
    decoded = Tally.from_wire(wire)
    assert (decoded.candidate.errors, decoded.level) == (2, Level.FAILED)
    for invalid in (None, [], {**wire, "level": []}, {**wire, "control": {"requests": -1}}):
        assert Tally.from_wire(invalid) is None
