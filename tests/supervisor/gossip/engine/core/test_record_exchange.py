"""Tests for validating facts, the records that a member publishes about itself."""

from __future__ import annotations

import pytest

from steadlib.errors import FormatError, LimitError
from steadlib.limits import RING_FACT_MAX, RING_FACTS
from supervisor.gossip.engine.core.record_exchange import select_publishable_facts, validate_fact


def test_invalid_facts_are_reported_and_valid_facts_are_published() -> None:
    """One overlong name must not suppress a host's other facts or crash its supervisor."""
    facts = {
        "host": b"x",
        f"lease/{'g' * 200}.default/leader": b"x",
        "service/web.default": bytes(RING_FACT_MAX + 1),
        "service/db.default": b"y",
    }
    publishable, errors = select_publishable_facts(facts)
    assert publishable == {"host": b"x", "service/db.default": b"y"}
    assert len(errors) == 2


def test_facts_beyond_the_limit_are_dropped() -> None:
    facts = {f"service/s{number}.default": b"x" for number in range(RING_FACTS + 3)}
    publishable, errors = select_publishable_facts(facts)
    assert list(publishable) == list(facts)[:RING_FACTS]
    assert errors[0].startswith("3 facts")


def test_fact_name_and_size_are_limited() -> None:
    with pytest.raises(FormatError):
        validate_fact("service/" + "x" * 300, b"")
    with pytest.raises(LimitError):
        validate_fact("host", bytes(RING_FACT_MAX + 1))
