"""Tests for polling with a deadline."""

from types import SimpleNamespace

import pytest

from steadlib.polling import poll_until


@pytest.mark.parametrize(("deadline", "retries"), [(-1, 0), (0, 0), (2, 2), (2.5, 3)])
def test_the_first_check_is_immediate_and_each_retry_sees_fresh_state(
    deadline: float, retries: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The fake clock starts at 0, and advances by one second with each sleep."""
    steps: list[str] = []
    clock = SimpleNamespace(
        monotonic=lambda: steps.count("sleep"), sleep=lambda _: steps.append("sleep")
    )
    monkeypatch.setattr("steadlib.polling.time", clock)
    steps.extend(
        "check" for _ in poll_until(deadline, interval_s=1, refresh=lambda: steps.append("refresh"))
    )
    assert steps == ["check", *["sleep", "refresh", "check"] * retries]
