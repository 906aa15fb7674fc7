"""Tests for collapsing an `ExceptionGroup` into a single error with `one_of`.

An error takes a subject and a cause. `next` is its advice, and other keywords become its `data`.
"""

from __future__ import annotations

import pytest

from steadlib.errors import NotFoundError, ServiceError, SteadError, joined, one_of


def test_single_nested_error_is_returned_unchanged() -> None:
    error = ServiceError("service web", "crashed", next="stead svc logs web", state="backoff")
    assert one_of(ExceptionGroup("", [ExceptionGroup("", [error])])) is error
    assert one_of(error) is error


def test_multiple_errors_are_joined() -> None:
    """The first error determines the type and advice. Duplicates are listed once."""
    errors = [
        ServiceError("service a", "crashed", next="look"),
        NotFoundError("service b", "is gone"),
        ServiceError("service a", "crashed"),
    ]
    combined = one_of(ExceptionGroup("", errors))
    assert (type(combined), str(combined)) == (
        ServiceError,
        "service a: crashed; service b is gone",
    )
    assert isinstance(combined, SteadError)
    assert combined.next == "look"


@pytest.mark.parametrize("position", [0, 1])
def test_unexpected_exception_takes_precedence(position: int) -> None:
    errors: list[Exception] = [ServiceError("a", "b")]
    errors.insert(position, ZeroDivisionError("planted"))
    assert isinstance(one_of(ExceptionGroup("", errors)), ZeroDivisionError)


def test_joining_does_not_mutate_the_errors() -> None:
    first, second = ServiceError("a", "b", code=1), ServiceError("c", "d")
    combined = joined([first, second])
    assert (first.cause, combined.data) == ("b", {"code": 1})
