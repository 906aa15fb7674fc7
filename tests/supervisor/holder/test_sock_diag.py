"""Tests for listing sockets through netlink's sock_diag interface."""

import socket

import pytest

from supervisor.holder import sock_diag


def test_missing_tcp_diag_raises_instead_of_returning_no_sockets(monkeypatch) -> None:
    """A protocol without a handler fails in the same way as TCP without the module tcp_diag."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        listeners = sock_diag.iter_sockets(socket.IPPROTO_TCP, sock_diag.LISTENING)
        assert server.getsockname()[1] in {listener.port for listener in listeners}
    unknown_protocol = 200
    # A missing handler is tolerated for an optional protocol, but not for the required one.
    assert list(sock_diag.iter_sockets(unknown_protocol, sock_diag.LISTENING)) == []
    monkeypatch.setattr(sock_diag, "REQUIRED_QUERY", (socket.AF_INET, unknown_protocol))
    with pytest.raises(FileNotFoundError):
        list(sock_diag.iter_sockets(unknown_protocol, sock_diag.LISTENING))


def test_a_protocol_without_a_diag_module_is_not_supported() -> None:
    assert sock_diag.is_supported(socket.IPPROTO_TCP)
    assert not sock_diag.is_supported(200)  # An unassigned protocol number.
