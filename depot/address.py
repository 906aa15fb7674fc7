"""Parse and format network addresses for the depot's command line, URLs and log.

An IPv6 address is enclosed in brackets wherever a port can follow it. An IPv4 client of an IPv6
socket is shown with its IPv4 address. A printed URL must work on this host, so it never contains a
wildcard address (`0.0.0.0` or `::`).

Sockets are opened in depot/server/connections/listener.py.
"""

from __future__ import annotations

from ipaddress import IPv6Address
from urllib.parse import urlsplit

from depot.routes import DEFAULT_PORT
from steadlib.errors import UsageError
from steadlib.http.loopback import is_loopback, is_wildcard, parse_ip_literal


def parse_listen_address(listen: str, port: int | None) -> tuple[str, int]:
    """Split a listen address into a host and a port.

    Accept `HOST`, `HOST:PORT`, `[IPV6]`, `[IPV6]:PORT` or a bare `IPV6`, and raise UsageError for
    anything else. If `port` is given, it overrides the port in the address.
    """
    # An IPv6 address without brackets cannot include a port.
    if isinstance(parse_ip_literal(listen), IPv6Address):
        return listen, DEFAULT_PORT if port is None else port
    host, separator, port_text = listen.rpartition(":")
    if not separator or listen.endswith("]"):
        host, port_text = listen, ""
    is_bracketed = host.startswith("[") and host.endswith("]")
    name = host[1:-1] if is_bracketed else host
    is_port_valid = not port_text or (
        port_text.isascii() and port_text.isdigit() and int(port_text) < 65536
    )
    if not is_port_valid or not _is_valid_host(name, is_bracketed=is_bracketed):
        raise UsageError(
            f"address {listen!r}",
            "is not HOST or HOST:PORT",
            next="--listen 127.0.0.1:9636, or --listen '[::1]:9636'",
        )
    if port is not None:
        return name, port
    return name, int(port_text) if port_text else DEFAULT_PORT


def _is_valid_host(name: str, *, is_bracketed: bool) -> bool:
    """Return whether `name` can be a host. Brackets and colons are allowed only for IPv6."""
    if not name or any(char in name for char in "[] /"):
        return False
    looks_like_ipv6 = ":" in name or is_bracketed
    return looks_like_ipv6 == isinstance(parse_ip_literal(name), IPv6Address)


def get_plaintext_token_warning(url: str) -> str:
    """Return a warning if a token sent to `url` would cross a network unencrypted.

    Return an empty string otherwise.
    """
    parts = urlsplit(url)
    if parts.scheme != "http" or is_loopback(parts.hostname or ""):
        return ""
    return f"the token is sent unencrypted to {parts.hostname}; use https"


def format_peer_address(host: str | None) -> str | None:
    """Format a peer's address for the log, converting IPv4-mapped addresses to IPv4."""
    if host is None:
        return None
    return str(parse_ip_literal(host) or host)


def build_local_url(host: str, port: int) -> str:
    """Return the URL at which a local client can reach a server listening on `host`."""
    # A socket bound to `::` also accepts IPv4, and hosts lack an IPv6 loopback address more often
    # than an IPv4 one.
    if is_wildcard(host):
        host = "127.0.0.1"
    host = host.replace("%", "%25")  # Escape the zone ID separator (RFC 6874).
    return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"


def parse_server(url: str) -> tuple[str, str | None, int | None] | None:
    """Return the (scheme, host, port) of a URL, or None if the URL is invalid.

    The depot client rejects an invalid URL later, with an explanation.
    """
    try:
        parts = urlsplit(url)
        return (
            parts.scheme,
            parts.hostname,
            parts.port or {"http": 80, "https": 443}.get(parts.scheme),
        )
    except ValueError:
        return None
