"""Tests for parsing the depot's `--listen` address and for formatting addresses."""

from __future__ import annotations

import pytest

from depot.address import build_local_url, format_peer_address, parse_listen_address
from steadlib.errors import UsageError


@pytest.mark.parametrize(
    ("listen", "port", "expected"),
    [
        # 9636 is the depot's default port.
        ("127.0.0.1", None, ("127.0.0.1", 9636)),
        ("127.0.0.1:80", None, ("127.0.0.1", 80)),
        ("127.0.0.1:80", 0, ("127.0.0.1", 0)),
        ("localhost", 7, ("localhost", 7)),
        ("[::]", None, ("::", 9636)),
        ("::", None, ("::", 9636)),
        ("::1", None, ("::1", 9636)),
        ("[::1]:81", None, ("::1", 81)),
        ("fe80::1%eth0", None, ("fe80::1%eth0", 9636)),
        ("[fe80::1%eth0]:81", None, ("fe80::1%eth0", 81)),
    ],
)
def test_listen_address_is_a_host_with_an_optional_port(
    listen: str, port: int | None, expected: tuple[str, int]
) -> None:
    """`--port` takes precedence. An IPv6 address needs brackets only if a port follows."""
    assert parse_listen_address(listen, port) == expected


@pytest.mark.parametrize(
    "listen",
    [
        "",
        ":80",
        "[]",
        "[]:80",
        "[::1",
        "::1]",
        "[127.0.0.1]",
        "[host]:80",
        "a:b:80",
        "host:x",
        "host:99999",
        "host:-1",
        "host/x",
        "http://127.0.0.1",
    ],
)
def test_invalid_listen_address_is_rejected(listen: str) -> None:
    with pytest.raises(UsageError):
        parse_listen_address(listen, port=None)


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("127.0.0.1", "http://127.0.0.1:9636"),
        ("0.0.0.0", "http://127.0.0.1:9636"),
        ("::", "http://127.0.0.1:9636"),
        ("::1", "http://[::1]:9636"),
        ("fe80::1%eth0", "http://[fe80::1%25eth0]:9636"),
        ("depot.example", "http://depot.example:9636"),
    ],
)
def test_a_printed_url_can_be_opened(host: str, expected: str) -> None:
    """IPv6 addresses get brackets, zones are escaped, and wildcard addresses become loopback."""
    assert build_local_url(host, 9636) == expected


def test_an_ipv4_client_of_an_ipv6_socket_is_shown_as_ipv4() -> None:
    """Each client has one spelling in the log, which makes the log searchable."""
    assert [
        format_peer_address(host) for host in ("::ffff:10.1.2.3", "10.1.2.3", "fd00::1", None)
    ] == [
        "10.1.2.3",
        "10.1.2.3",
        "fd00::1",
        None,
    ]
