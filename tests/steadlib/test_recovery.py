"""Tests for classifying failures as transient, permanent or in need of an operator."""

import errno
import socket
import ssl

import pytest

from steadlib import recovery
from steadlib.errors import (
    ConfigError,
    ConflictError,
    DeniedError,
    FormatError,
    NotFoundError,
    ServiceError,
    StorageError,
    TrustError,
    UnavailableError,
    UsageError,
)
from steadlib.http.network_error import ProxyError
from steadlib.recovery import Recovery, classify_error, classify_error_response, classify_status


@pytest.mark.parametrize(
    ("expected", "statuses"),
    [
        (Recovery.TRANSIENT, (408, 425, 429, 500, 502, 503, 504, 520, 599)),
        (Recovery.NEEDS_OPERATOR, (507, 511)),
        (Recovery.PERMANENT, (400, 401, 403, 404, 407, 409, 410, 413, 416, 422, 451, 501, 505)),
    ],
)
def test_http_status_is_classified(expected, statuses):
    assert {status: classify_status(status) for status in statuses} == dict.fromkeys(
        statuses, expected
    )


def test_error_code_takes_precedence_over_status():
    """AWS returns 400 for throttling, and 200 for partial failures."""
    assert [
        classify_error_response(400, code) for code in ("Throttling", "InternalFailure", "")
    ] == [
        Recovery.TRANSIENT,
        Recovery.TRANSIENT,
        Recovery.PERMANENT,
    ]
    assert classify_error_response(503, "Unknown") is Recovery.TRANSIENT


def test_dns_error_constants_match_the_socket_module():
    constants = (recovery.NO_NAME, recovery.TRY_AGAIN, recovery.NAME_SERVER_FAILED)
    assert constants == (socket.EAI_NONAME, socket.EAI_AGAIN, socket.EAI_FAIL)
    constants = (recovery.NO_ADDRESS, recovery.NO_MEMORY, recovery.SYSTEM_ERROR)
    assert constants == (socket.EAI_NODATA, socket.EAI_MEMORY, socket.EAI_SYSTEM)


def with_cause(error, cause):
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    ("expected", "errors"),
    [
        (
            Recovery.TRANSIENT,
            [
                UnavailableError("depot", "does not answer"),
                TimeoutError(),
                ConnectionResetError(),
                OSError(errno.ENETUNREACH, "x"),
                OSError(errno.EMFILE, "x"),
                OSError("no valid answer"),
                socket.gaierror(socket.EAI_AGAIN, "x"),
                ssl.SSLEOFError(ssl.SSL_ERROR_EOF, "x"),
                ProxyError("x", status=503),
                ProxyError("x", number=errno.ECONNREFUSED),
            ],
        ),
        (
            Recovery.NEEDS_OPERATOR,
            [
                StorageError("disk", "is full"),
                with_cause(StorageError("disk", "is full"), OSError(errno.ENOSPC, "x")),
                OSError(errno.EDQUOT, "x"),
                socket.gaierror(socket.EAI_NONAME, "x"),
                ssl.SSLCertVerificationError(1, "x"),
                UnavailableError("depot", "unknown host name", recovery=Recovery.NEEDS_OPERATOR),
                TrustError(
                    "depot", "its certificate has expired", recovery=Recovery.NEEDS_OPERATOR
                ),
            ],
        ),
        (
            Recovery.PERMANENT,
            [
                *(
                    error_class("x", "y")
                    for error_class in (
                        UsageError,
                        FormatError,
                        ConfigError,
                        TrustError,
                        NotFoundError,
                    )
                ),
                *(
                    error_class("x", "y")
                    for error_class in (ConflictError, DeniedError, ServiceError)
                ),
                with_cause(
                    StorageError("file", "permission denied"), PermissionError(errno.EACCES, "x")
                ),
                FileNotFoundError(errno.ENOENT, "x"),
                ssl.SSLError(1, "wrong version number"),
                ProxyError("x", status=407),
                ProxyError("x", number=errno.EINVAL),
                ValueError("x"),
            ],
        ),
    ],
)
def test_exception_is_classified(expected, errors):
    assert {repr(error): classify_error(error) for error in errors} == {
        repr(error): expected for error in errors
    }
