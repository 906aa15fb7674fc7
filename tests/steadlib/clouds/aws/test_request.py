"""Tests for TLS verification in the minimal HTTP client for AWS endpoints."""

import asyncio
import ssl

import pytest

from steadlib.clouds.aws.request import request
from tests.support.depot.tls_server import certificate, pytestmark, url

__all__ = ["certificate", "pytestmark", "url"]


def test_endpoint_certificate_must_be_trusted(url, certificate):
    """The CA comes from the system's trust store or from AWS_CA_BUNDLE."""

    def send_request(ca_file):
        return asyncio.run(
            request("GET", f"{url}/", {"host": "x"}, timeout_s=20, limit=10, ca_file=ca_file)
        )

    status, body = send_request(certificate)
    # Any response proves that the handshake succeeded. The body is truncated to `limit`.
    assert (status, len(body)) == (404, 10)
    with pytest.raises(ssl.SSLCertVerificationError):
        send_request(ca_file="")
