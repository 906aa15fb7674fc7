"""Tests for translating AWS errors into Stead's errors, and for deciding whether to retry.

An error's `next` is its suggested next step.
"""

import errno
import socket
import ssl
from types import SimpleNamespace

import aiohttp
import pytest

from steadlib.clouds.aws.errors import classify_call_error, translate_error
from steadlib.errors import DeniedError, InputError, NotFoundError, UnavailableError
from steadlib.recovery import Recovery


@pytest.mark.parametrize(
    ("code", "status", "error_class", "message"),
    [
        ("UnauthorizedOperation", 403, DeniedError, "allow ec2:DescribeInstances"),
        ("AccessDeniedException", 403, DeniedError, "allow ec2:DescribeInstances"),
        ("AuthFailure", 400, DeniedError, "AWS_"),
        ("RequestExpired", 400, DeniedError, "clock"),
        ("RequestLimitExceeded", 503, UnavailableError, "rate limit exceeded"),
        ("InternalError", 500, UnavailableError, "AWS service error"),
        ("HealthUnavailable", 500, UnavailableError, "AWS service error"),
        ("502", 502, UnavailableError, "AWS service error"),
        ("ServiceFailure", 500, UnavailableError, "AWS service error"),
        ("InvalidInstanceID.NotFound", 400, NotFoundError, "text of AWS"),
        ("ResourceNotFoundException", 400, NotFoundError, "text of AWS"),
        ("ValidationError", 400, InputError, "ValidationError: text of AWS"),
    ],
)
def test_error_code_maps_to_exception_class_and_message(code, status, error_class, message):
    error = translate_error("ec2:DescribeInstances", code, "text of AWS", status=status)
    assert type(error) is error_class
    assert message in f"{error} {error.next}"
    assert error.data["code"] == code


class BotocoreError(Exception):
    """A stub that keeps its details in `kwargs`, as botocore's exceptions do."""

    def __init__(self, **kwargs):
        super().__init__()
        self.kwargs = kwargs


SERVER = SimpleNamespace(host="sts.test", port=443, ssl=True, is_ssl=True)


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (
            BotocoreError(
                error=aiohttp.ClientConnectorError(SERVER, OSError(errno.ECONNREFUSED, "x"))
            ),
            Recovery.TRANSIENT,
        ),
        (
            BotocoreError(
                error=aiohttp.ClientConnectorDNSError(
                    SERVER, socket.gaierror(socket.EAI_NONAME, "x")
                )
            ),
            Recovery.NEEDS_OPERATOR,
        ),
        (
            BotocoreError(
                error=aiohttp.ClientConnectorDNSError(
                    SERVER, socket.gaierror(socket.EAI_AGAIN, "x")
                )
            ),
            Recovery.TRANSIENT,
        ),
        (
            BotocoreError(
                error=aiohttp.ClientConnectorCertificateError(
                    SERVER, ssl.SSLCertVerificationError(1, "x")
                )
            ),
            Recovery.NEEDS_OPERATOR,
        ),
        (
            BotocoreError(error=aiohttp.ClientConnectorSSLError(SERVER, ssl.SSLError(1, "x"))),
            Recovery.PERMANENT,
        ),
        (
            BotocoreError(error=aiohttp.ClientHttpProxyError(None, (), status=407)),
            Recovery.PERMANENT,
        ),
        (
            BotocoreError(error=aiohttp.ClientHttpProxyError(None, (), status=503)),
            Recovery.TRANSIENT,
        ),
        (BotocoreError(error=aiohttp.ServerDisconnectedError()), Recovery.TRANSIENT),
        (BotocoreError(error=TimeoutError()), Recovery.TRANSIENT),
        (BotocoreError(region="nowhere"), Recovery.NEEDS_OPERATOR),
        (TimeoutError(), Recovery.TRANSIENT),
    ],
)
def test_connection_error_is_classified_for_retry(error, expected):
    assert classify_call_error(error) is expected
