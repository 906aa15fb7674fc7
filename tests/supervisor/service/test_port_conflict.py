"""Tests for diagnosing a port conflict and finding the configuration key that sets the port."""

from __future__ import annotations

import pytest

from supervisor.service.port_conflict import find_port_keys, may_be_cause, replace_port


def test_key_must_be_named_port_and_hold_conflicting_value() -> None:
    """Unrelated numbers and the ports of other services must not be changed."""
    cfg = {
        "workers": 8080,
        "http": {"port": 8080, "host": "::"},
        "db": {"port": 5432},
        "odd key port": 8080,
    }
    assert list(find_port_keys(cfg, 8080)) == [("http", "port")]
    assert list(find_port_keys(cfg, 80)) == []


def test_replacing_port_preserves_type_and_does_not_mutate_input() -> None:
    cfg = {"http": {"port": "8080"}, "port": 1}
    # The result is the new configuration and the new port as TOML text.
    assert replace_port(cfg, ("http", "port"), 8081) == (
        {"http": {"port": "8081"}, "port": 1},
        '"8081"',
    )
    assert replace_port(cfg, ("port",), 2)[1] == "2"
    assert cfg["port"] == 1


@pytest.mark.parametrize(
    ("lines", "is_cause"),
    [
        ([], True),  # Without output, nothing rules out the conflict.
        (["OSError: [Errno 98] Die Adresse wird bereits verwendet"], True),
        (["2026/01/31 12:00:00 listen tcp :8080: bind: address already in use"], True),
        (["  code: 'EADDRINUSE',", "  port: 8080", "}", "Node.js v20.1.0"], True),
        (["Web server failed to start. Port 8080 was already in use.", "Action:"], True),
        (["[ERROR] Can't connect to ('0.0.0.0', 8080)"], True),
        (['  File "main.py", line 6, in <module>', "KeyError: 'SHOP_SECRET'"], False),
        # 18080 contains the port's digits, but is another number.
        (["Error: ENOENT: no such file or directory, open 'config.json'", "at 18080 ms"], False),
    ],
)
def test_port_conflict_is_not_blamed_if_output_shows_different_error(
    lines: list[str], is_cause: bool
) -> None:
    """Changing the port would not help a program that is missing an environment variable."""
    assert may_be_cause(8080, lines) is is_cause
