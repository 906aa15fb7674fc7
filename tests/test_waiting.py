"""Tests for the shared polling helpers."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from tests.support.waiting import until, until_async


def run_until_async(*arguments, **options):
    return asyncio.run(until_async(*arguments, **options))


both_helpers = pytest.mark.parametrize("wait", [until, run_until_async])


@both_helpers
def test_the_first_true_result_is_returned(wait) -> None:
    check = Mock(side_effect=[None, KeyError(), 8080])
    assert wait("the port is known", check, retry_on=(KeyError,), interval_s=0) == 8080


@both_helpers
@pytest.mark.parametrize("error", [AssertionError(), TimeoutError()])
def test_an_unlisted_exception_propagates(wait, error: Exception) -> None:
    with pytest.raises(type(error)) as raised:
        wait("the port is known", Mock(side_effect=[error, True]), retry_on=(KeyError,))
    assert raised.value is error


@both_helpers
def test_a_timeout_reports_the_condition_the_last_error_and_the_details(wait) -> None:
    error = KeyError("port")
    check = Mock(side_effect=error)
    with pytest.raises(AssertionError, match=r"the port is known.*KeyError") as raised:
        wait("the port is known", check, within_s=0, retry_on=(KeyError,), details=lambda: "log")
    assert raised.value.__cause__ is error
    assert raised.value.__notes__ == ["log"]


def test_an_error_in_the_details_does_not_hide_the_timeout() -> None:
    with pytest.raises(AssertionError, match="the port is known"):
        until("the port is known", lambda: None, within_s=0, details=Mock(side_effect=OSError))


def test_an_asynchronous_check_is_awaited() -> None:
    assert run_until_async("the port is known", AsyncMock(side_effect=[None, 8080])) == 8080


def test_an_asynchronous_check_that_hangs_is_cancelled() -> None:
    with pytest.raises(AssertionError, match="the event is set"):
        run_until_async("the event is set", asyncio.Event().wait, within_s=0)
