"""Assert on an error's code and fields, so that its message can be reworded."""

import json
from contextlib import contextmanager

import pytest

from steadlib.errors import SteadError


def assert_error(failure, error_code, /, **fields):
    """Assert that an exception, or the result of a command with `--json`, is the expected error.

    `thing` is the error's subject, and any other field is a key of its data. Most codes are
    general, so pass the fields that distinguish this error from others with the same code.
    """
    __tracebackhide__ = True
    if isinstance(failure, SteadError):
        error = vars(failure)
    else:
        assert failure.returncode != 0, f"the command succeeded: {failure.stdout}"
        error = _parse_last_object(failure.stderr)
    actual = {**error.get("data", {}), "thing": error["thing"], "error_code": error["error_code"]}
    expected = {**fields, "error_code": error_code}
    assert expected.items() <= actual.items(), f"expected {expected}, but got {error}"


@contextmanager
def raises_error(error_code, /, **fields):
    """Apply `assert_error` to the exception that the block must raise."""
    __tracebackhide__ = True
    with pytest.raises(SteadError) as caught:
        yield caught
    assert_error(caught.value, error_code, **fields)


def _parse_last_object(stderr):
    """Return the JSON error, which may follow warnings and progress messages."""
    start = f"\n{stderr}".rfind("\n{")
    assert start >= 0, f"the command printed no JSON error: {stderr}"
    return json.loads(stderr[start:])
