"""Tests for the Lifeguard local health score, with which a gossip member rates its own health.

Zero is healthy. A higher score makes the member slower to suspect its peers.
"""

from supervisor.gossip.membership.local_health import LocalHealth


def test_score_is_clamped_between_zero_and_the_limit() -> None:
    health = LocalHealth(limit=8)
    health.improve()
    assert health.score == 0
    health.worsen(5)
    health.worsen(5)
    assert health.score == 8
    health.improve()
    assert health.score == 7


def test_limit_of_zero_disables_the_score() -> None:
    health = LocalHealth(limit=0)
    health.worsen(4)
    assert health.score == 0
