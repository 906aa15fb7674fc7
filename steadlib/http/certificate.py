"""Explain why a server's TLS certificate was rejected, and how to fix the problem."""

from __future__ import annotations

import os
import ssl
from typing import Final

from steadlib.errors import TrustError
from steadlib.recovery import Recovery

# OpenSSL's X509_V_ERR_* verification codes.
NOT_YET_VALID = 9
EXPIRED = 10
HOSTNAME_MISMATCH = 62
IP_ADDRESS_MISMATCH = 64
# The cause and the suggested fix for each code.
_EXPLANATIONS: Final = {
    NOT_YET_VALID: ("it is not valid yet", "check the clocks of this host and {server}: date"),
    EXPIRED: (
        "it has expired",
        "renew the certificate on {server}'s host, or check this host's clock: date",
    ),
    HOSTNAME_MISMATCH: (
        "it was issued for a different host name",
        "in {url}, use a host name that the certificate covers",
    ),
    IP_ADDRESS_MISMATCH: (
        "it does not contain this IP address",
        "in {url}, use a host name that the certificate covers",
    ),
}


def build_certificate_error(
    subject: str,
    error: ssl.SSLCertVerificationError,
    *,
    server: str = "the server",
    url: str = "the URL",
) -> TrustError:
    """Return the error for a server certificate that OpenSSL rejected.

    `url` describes the setting in which the user specified the server.
    """
    ca_file = os.environ.get("SSL_CERT_FILE", "")
    # aiohttp wraps the original exception.
    code = getattr(getattr(error, "certificate_error", error), "verify_code", 0)
    cause, advice = explain_rejection(
        code, ca_file, is_ca_file_usable=_has_certificates(ca_file), server=server, url=url
    )
    return TrustError(subject, cause, next=advice, recovery=Recovery.NEEDS_OPERATOR)


def explain_rejection(
    code: int,
    ca_file: str,
    *,
    is_ca_file_usable: bool,
    server: str = "the server",
    url: str = "the URL",
) -> tuple[str, str]:
    """Return the cause and the suggested fix for an OpenSSL verification code.

    `ca_file` is the value of SSL_CERT_FILE, if set, and `is_ca_file_usable` says whether that file
    contains certificates.
    """
    if code in _EXPLANATIONS:
        detail, advice = _EXPLANATIONS[code]
    elif not ca_file:
        detail = "it is signed by an unknown certificate authority"
        advice = "export SSL_CERT_FILE=FILE, where FILE contains your CA certificate"
    elif not is_ca_file_usable:
        detail = f"SSL_CERT_FILE={ca_file} contains no readable certificate"
        advice = "export SSL_CERT_FILE=FILE, where FILE contains your CA certificate"
    else:
        detail = f"its certificate authority is not in SSL_CERT_FILE={ca_file}"
        advice = "add the certificate of {server}'s CA to that file"
    return f"its TLS certificate is not trusted: {detail}", advice.format(server=server, url=url)


def _has_certificates(ca_file: str) -> bool:
    """Return whether a CA file has certificates. OpenSSL silently ignores it otherwise."""
    try:
        return bool(ca_file) and ssl.create_default_context(cafile=ca_file) is not None
    except OSError, ssl.SSLError:
        return False
