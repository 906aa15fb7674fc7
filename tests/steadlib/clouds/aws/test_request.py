"""Tests for TLS verification in the minimal HTTP client of the instance metadata service."""

import asyncio
import ssl

import pytest

from steadlib.clouds.aws.request import request
from tests.support.depot.tls_server import certificate, pytestmark, url

__all__ = ["certificate", "pytestmark", "url"]


def test_endpoint_certificate_must_be_trusted(url, certificate, monkeypatch):
    def send_request():
        return asyncio.run(request("GET", f"{url}/", {"host": "x"}, timeout_s=20, limit=10))

    with pytest.raises(ssl.SSLCertVerificationError):
        send_request()
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    status, body = send_request()
    # Any response proves that the handshake succeeded. The body is truncated to `limit`.
    assert (status, len(body)) == (404, 10)
