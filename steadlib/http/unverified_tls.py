"""Find out which certificate a site presents, whether or not this machine trusts it."""

from __future__ import annotations

import hashlib
import socket
import ssl


def start_tls(connection: socket.socket, domain: str) -> ssl.SSLSocket:
    """Start TLS without verification, because this machine may not trust the site's CA."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context.wrap_socket(connection, server_hostname=domain)


def get_fingerprint(stream: ssl.SSLSocket) -> str:
    return hashlib.sha256(stream.getpeercert(binary_form=True) or b"").hexdigest()
