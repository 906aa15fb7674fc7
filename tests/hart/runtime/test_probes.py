"""Tests for the kinds of readiness and health probes, and for parsing their addresses."""

from __future__ import annotations

import pytest

from hart.runtime.probes import (
    POLLED_KINDS,
    PROBES,
    SELF_REPORTED_KINDS,
    ProbeKind,
    get_allowed_kinds,
    parse_http_address,
    parse_tcp_address,
)
from steadlib.errors import FormatError


def test_every_probe_kind_is_polled_or_self_reported() -> None:
    """Health checks allow only the polled kinds."""
    assert set(PROBES) == set(ProbeKind) == {*POLLED_KINDS, *SELF_REPORTED_KINDS}
    assert (get_allowed_kinds("ready"), get_allowed_kinds("health")) == (
        tuple(ProbeKind),
        POLLED_KINDS,
    )


@pytest.mark.parametrize(
    ("kind", "value"),
    [(ProbeKind.HTTP, "http://127.0.0.1/"), (ProbeKind.NOTIFY, True), (ProbeKind.FD, 3)],
)
def test_probe_value_round_trips(kind: ProbeKind, value: object) -> None:
    rules = PROBES[kind]
    # `read` parses the TOML value, if this kind needs parsing, and `value` converts it back.
    parsed = rules.read(value) if rules.read is not None else value
    assert rules.value(parsed) == value


def test_http_probe_accepts_an_ipv6_address_without_brackets() -> None:
    """The template variable `sys.ip` renders IPv6 addresses without brackets."""
    assert parse_http_address("http://fd00::7:8080/ready?x=1") == parse_http_address(
        "http://[fd00::7]:8080/ready?x=1"
    )
    assert (parse_http_address("http://::1:80").host, parse_http_address("http://::1:80").port) == (
        "::1",
        80,
    )
    assert parse_http_address("http://10.0.0.5:80/").host == "10.0.0.5"


def test_http_and_tcp_addresses_are_parsed_and_validated() -> None:
    assert parse_http_address("http://127.0.0.1:80/a?b=1") == parse_http_address(
        " http://127.0.0.1:80/a?b=1 "
    )
    assert (parse_http_address("http://[::1]:8/").host, parse_http_address("http://h").port) == (
        "::1",
        80,
    )
    assert (parse_tcp_address("[::1]:8").host, parse_tcp_address("h:8").port) == ("::1", 8)
    for bad in (
        "https://x/",
        "http://",
        "http://h/a b",
        "http://h:99999/",
        "x",
        "http://h/\r\nX: y",
    ):
        with pytest.raises(FormatError):
            parse_http_address(bad)
    for bad in ("h", "h:", ":1", "h:0", "h:65536", "h:x"):
        with pytest.raises(FormatError):
            parse_tcp_address(bad)
