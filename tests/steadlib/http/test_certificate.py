"""Tests for the error message about a rejected TLS certificate."""

from __future__ import annotations

import pytest

from steadlib.http.certificate import (
    EXPIRED,
    HOSTNAME_MISMATCH,
    IP_ADDRESS_MISMATCH,
    NOT_YET_VALID,
    explain_rejection,
)

SELF_SIGNED = 19  # OpenSSL's X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN.


@pytest.mark.parametrize(
    ("code", "ca_file", "usable", "cause", "advice"),
    [
        (SELF_SIGNED, "", False, "unknown certificate authority", "export SSL_CERT_FILE="),
        (
            SELF_SIGNED,
            "/etc/none.pem",
            False,
            "SSL_CERT_FILE=/etc/none.pem contains no readable certificate",
            "export SSL_CERT_FILE=",
        ),
        (
            SELF_SIGNED,
            "/etc/ca.pem",
            True,
            "authority is not in SSL_CERT_FILE=/etc/ca.pem",
            "add the certificate",
        ),
        (EXPIRED, "", False, "has expired", "renew the certificate"),
        (NOT_YET_VALID, "/etc/ca.pem", True, "not valid yet", "clock"),
        (HOSTNAME_MISMATCH, "", False, "a different host name", "--url"),
        (IP_ADDRESS_MISMATCH, "", False, "this IP address", "--url"),
    ],
)
def test_cause_and_advice_match_the_verification_error(
    code: int, ca_file: str, usable: bool, cause: str, advice: str
) -> None:
    message, next_step = explain_rejection(
        code, ca_file, is_ca_file_usable=usable, server="the depot", url="--url or STEAD_DEPOT_URL"
    )
    assert message.startswith("its TLS certificate is not trusted")
    assert cause in message
    assert advice in next_step
