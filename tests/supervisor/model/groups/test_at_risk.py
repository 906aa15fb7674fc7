"""Tests for the fact (gossiped record) by which a host announces that it may soon be terminated."""

import pytest

from steadlib.wire import encode
from supervisor.model.groups import at_risk
from supervisor.model.groups.at_risk import encode_risk_fact, hosts_at_risk, read_risk_reason
from tests.support.ring.records import ME, PEER, THIRD, fact, make_record_store


def test_at_risk_host_publishes_its_reason():
    records = make_record_store(
        [
            fact(PEER, at_risk.FACT_NAME, encode_risk_fact("EC2 may take it back")),
            fact(THIRD, at_risk.FACT_NAME, body=None),  # A withdrawn fact.
        ]
    )
    assert read_risk_reason(records, PEER.id) == "EC2 may take it back"
    assert hosts_at_risk(records, [ME.id, PEER.id, THIRD.id]) == {PEER.id}


@pytest.mark.parametrize("body", [b"", b"\xff", encode([1]), encode({}), encode({"because": 7})])
def test_host_with_unreadable_reason_is_still_at_risk(body):
    """A valid body is a map with the reason as a string under the key `because`."""
    assert (
        read_risk_reason(make_record_store([fact(PEER, at_risk.FACT_NAME, body)]), PEER.id)
        == "no reason given"
    )
