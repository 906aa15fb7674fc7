"""Tests for the rate limiting of failed sign-in attempts."""

from __future__ import annotations

from depot.server.accounts_and_login.attempts import CELLS, FailureTable, RateLimit

# Five failures are allowed without delay, and then one every 10 seconds.
LIMIT = RateLimit(free=5, period_s=10.0)


def test_attempts_are_delayed_after_the_failure_allowance_is_used_up() -> None:
    """From then on, one attempt is allowed per period."""
    attempts = FailureTable(b"key")
    for _ in range(5):
        assert attempts.wait_s("alice", LIMIT, now_s=100.0) == 0
        attempts.fail("alice", LIMIT, now_s=100.0)
    assert attempts.wait_s("alice", LIMIT, now_s=100.0) == 10
    assert attempts.wait_s("alice", LIMIT, now_s=104.0) == 6
    assert attempts.wait_s("alice", LIMIT, now_s=110.0) == 0
    attempts.fail("alice", LIMIT, now_s=110.0)
    assert attempts.wait_s("alice", LIMIT, now_s=110.0) == 10
    assert attempts.wait_s("alice", LIMIT, now_s=160.0) == 0


def test_sustained_attack_does_not_extend_the_lockout() -> None:
    """The account's owner can sign in soon after the attack stops."""
    attempts = FailureTable(b"key")
    for _ in range(1000):
        attempts.fail("alice", LIMIT, now_s=0.0)
    assert attempts.wait_s("alice", LIMIT, now_s=0.0) == 10


def test_failures_rarely_delay_other_accounts() -> None:
    """The table has a fixed size, but 5,000 attacked names cause only a few collisions."""
    attempts = FailureTable(b"key")
    for number in range(5000):
        for _ in range(5):
            attempts.fail(f"attacked-{number}", LIMIT, now_s=0.0)
    waiting = [
        number for number in range(1000) if attempts.wait_s(f"other-{number}", LIMIT, now_s=0.0)
    ]
    assert len(waiting) < 30
    # The table has not grown: it still consists of two halves of CELLS entries.
    assert len(attempts._drained_at) == 2 * CELLS
