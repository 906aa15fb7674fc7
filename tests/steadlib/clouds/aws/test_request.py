"""Requests without a larger client: AWS's own endpoints are behind TLS."""

import asyncio
import ssl

import pytest

from steadlib.clouds.aws.request import request
from tests.support.depot.tls_server import certificate, pytestmark, url

__all__ = ["certificate", "pytestmark", "url"]


def test_an_endpoint_needs_a_certificate_that_is_trusted(url, certificate):
    """By the host, or by AWS_CA_BUNDLE."""

    def ask(ca_file):
        return asyncio.run(
            request("GET", f"{url}/", {"host": "x"}, timeout_s=20, limit=10, ca_file=ca_file)
        )

    status, body = ask(certificate)
    assert (status, len(body)) == (404, 10)
    with pytest.raises(ssl.SSLCertVerificationError):
        ask("")
