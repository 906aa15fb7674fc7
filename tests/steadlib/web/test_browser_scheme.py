"""Tests for determining a browser's URL scheme from the X-Forwarded-Proto header."""

from __future__ import annotations

import pytest

from steadlib.web.browser_scheme import get_browser_scheme


@pytest.mark.parametrize(
    ("header", "connection_scheme", "scheme"),
    [
        (None, "http", "http"),
        (None, "https", "https"),
        ("https", "http", "https"),
        ("https,http", "http", "https"),
        ("https, http", "http", "https"),
        (" HTTPS ,http", "http", "https"),
        ("http,https", "http", "http"),
        ("http", "https", "http"),
        # If the first value is empty or unknown, the connection's own scheme applies.
        ("", "https", "https"),
        ("wss", "http", "http"),
        (",https", "http", "http"),
    ],
)
def test_first_forwarded_value_determines_the_scheme(
    header: str | None, connection_scheme: str, scheme: str
) -> None:
    """Each proxy appends a value, so the first one describes the browser's connection."""
    assert (
        get_browser_scheme(
            {} if header is None else {"X-Forwarded-Proto": header}, connection_scheme
        )
        == scheme
    )
