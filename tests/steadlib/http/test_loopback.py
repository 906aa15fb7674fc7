"""Tests for recognizing loopback and wildcard addresses."""

from __future__ import annotations

import pytest

from steadlib.http.loopback import is_loopback, is_wildcard


@pytest.mark.parametrize(
    "host",
    ["127.0.0.1", "127.8.0.1", "::1", "::ffff:127.0.0.1", "localhost", "LOCALHOST", "localhost."],
)
def test_loopback_addresses_are_recognized(host: str) -> None:
    """Stead uses this to decide whether to warn about sending a token unencrypted."""
    assert is_loopback(host)


@pytest.mark.parametrize(
    "host",
    [
        "0.0.0.0",
        "::",
        "10.0.0.1",
        "fd00::1",
        "::ffff:10.0.0.1",
        "depot.example",
        "127.0.0.1.example",
    ],
)
def test_other_addresses_and_host_names_are_not_loopback(host: str) -> None:
    assert not is_loopback(host)


def test_ipv4_and_ipv6_wildcards_are_recognized() -> None:
    assert all(map(is_wildcard, ("0.0.0.0", "::", "0:0:0:0:0:0:0:0", "::ffff:0.0.0.0")))
    assert not any(map(is_wildcard, ("::1", "127.0.0.1", "localhost")))
