"""Assert that a text for users is complete and has its facts, whatever its wording is."""

import re
from contextlib import contextmanager

from tests.support.errors import raises_error


def assert_mentions(text, *facts):
    """Assert that a text is not empty, shows no missing value, and has each fact as whole words."""
    __tracebackhide__ = True
    assert text, "the text is missing"
    assert "None" not in text, text
    for fact in facts:
        assert re.search(rf"(?<!\w){re.escape(str(fact))}(?!\w)", text), f"{text!r} omits {fact}"


@contextmanager
def raises_explained(error_code, /, *facts, has_advice=True, **fields):
    """Like `raises_error`, and require that the error says what failed, why, and what to do."""
    __tracebackhide__ = True
    with raises_error(error_code, **fields) as caught:
        yield caught
    error = caught.value
    assert_mentions(f"{error} {error.next}", *facts)
    assert error.next or not has_advice, f"{error} suggests no next step"
