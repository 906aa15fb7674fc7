"""Describe connection failures for error messages.

Both HTTP clients (session.py and connection.py) raise standard library exceptions.
"""

from __future__ import annotations

import os
import socket
import ssl
from typing import Final

NAME_ERRORS: Final = {
    socket.EAI_NONAME: "no such host",
    socket.EAI_NODATA: "the host name has no IP address",
    socket.EAI_AGAIN: "the DNS servers are not responding",
}


class ProxyError(OSError):
    """A failure caused by a proxy.

    `status` is the HTTP status if the proxy refused the request. `errno` is set if the proxy is
    unreachable or misconfigured.
    """

    def __init__(self, text: str, *, status: int | None = None, number: int | None = None) -> None:
        super().__init__(text)
        self.status, self.errno = status, number


def build_proxy_refused_error(proxy: object, status: int) -> ProxyError:
    """Return the error for a proxy's refusal of a CONNECT request."""
    match status:
        case 407:
            text = "requires a valid user name and password"
        case 502 | 503 | 504:
            text = f"cannot reach the server: status {status}"
        case _:
            text = f"refused to connect to the server: status {status}"
    return ProxyError(f"the {proxy} {text}", status=status)


def build_proxy_unreachable_error(proxy: object, error: OSError) -> ProxyError:
    return ProxyError(
        f"the {proxy} cannot be reached: {describe_network_error(error)}", number=error.errno
    )


def describe_network_error(error: OSError) -> str:
    """Describe a connection error briefly, omitting the URL, which may contain a secret."""
    match error:
        case ProxyError():
            return str(error)
        case ssl.SSLCertVerificationError():
            return f"its TLS certificate is not trusted: {error.verify_message}"
        case ssl.SSLError():
            return "the TLS handshake failed"
        case TimeoutError():
            return "timed out"
        case socket.gaierror():
            return NAME_ERRORS.get(
                error.errno or 0, error.strerror or "the name cannot be resolved"
            )
        case _ if error.errno:
            return os.strerror(error.errno).lower()
        case _:
            return str(error) or type(error).__name__
