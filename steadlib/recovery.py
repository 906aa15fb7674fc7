"""Classify failures by whether and when a retry can succeed.

Commands and daemons share this classification. A command retries a `TRANSIENT` failure for a few
seconds, and exits with the reason for any other failure. A daemon also waits for a `NEEDS_OPERATOR`
failure to be fixed, and reports what it is waiting for. A `PERMANENT` failure recurs until the
request changes.

If an error's class is not specific enough, the error can carry its classification in its data,
under the key `recovery`. backoff.py computes the delays.
"""

from __future__ import annotations

import errno
import ssl
from enum import StrEnum
from typing import Final

from steadlib.errors import SteadError, StorageError, UnavailableError


class Recovery(StrEnum):
    TRANSIENT = (
        "soon"  # The failure is transient, such as a restart, an overload or a lost connection.
    )
    # An operator must first act, for example to free space, renew a certificate or add a host name.
    NEEDS_OPERATOR = "later"
    PERMANENT = "never"


THROTTLING_CODES: Final = (
    frozenset(  # The throttling error codes of AWS and S3-compatible object stores.
        {
            "Throttling",
            "ThrottlingException",
            "ThrottledException",
            "RequestThrottled",
            "RequestThrottledException",
            "RequestLimitExceeded",
            "TooManyRequestsException",
            "PriorRequestNotComplete",
            "SlowDown",
            "EC2ThrottledException",
        }
    )
)
# These codes are transient regardless of the HTTP status, which is 200 for a batch response.
TRANSIENT_CODES: Final = THROTTLING_CODES | {
    "RequestTimeout",
    "OperationAborted",
    "ConditionalRequestConflict",
    "InternalError",
    "InternalException",
    "InternalFailure",
    "ServiceUnavailable",
}
# Linux's getaddrinfo error codes from netdb.h. They are repeated here because modules without I/O
# must not import `socket`.
NO_NAME = -2
TRY_AGAIN = -3
NAME_SERVER_FAILED = -4
NO_ADDRESS = -5
NO_MEMORY = -10
SYSTEM_ERROR = -11
_RECOVERY_BY_STATUS: Final = {
    408: Recovery.TRANSIENT,  # Request Timeout.
    425: Recovery.TRANSIENT,  # Too Early.
    429: Recovery.TRANSIENT,  # Too Many Requests.
    501: Recovery.PERMANENT,  # Not Implemented.
    505: Recovery.PERMANENT,  # HTTP Version Not Supported.
    507: Recovery.NEEDS_OPERATOR,  # Insufficient Storage.
    511: Recovery.NEEDS_OPERATOR,  # Network Authentication Required.
}
_RECOVERY_BY_ERRNO: Final = {  # The keys are errno values and negative getaddrinfo codes.
    **dict.fromkeys(
        (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EROFS, errno.EIO), Recovery.NEEDS_OPERATOR
    ),
    **dict.fromkeys((NO_NAME, NO_ADDRESS), Recovery.NEEDS_OPERATOR),
    **dict.fromkeys((TRY_AGAIN, NAME_SERVER_FAILED, NO_MEMORY, SYSTEM_ERROR), Recovery.TRANSIENT),
    **dict.fromkeys(
        (
            errno.EAGAIN,
            errno.EINTR,
            errno.EBUSY,
            errno.EMFILE,
            errno.ENFILE,
            errno.ENOMEM,
            errno.ENOBUFS,
        ),
        Recovery.TRANSIENT,
    ),
    **dict.fromkeys(
        (
            errno.ENETDOWN,
            errno.ENETUNREACH,
            errno.EHOSTDOWN,
            errno.EHOSTUNREACH,
            errno.EADDRNOTAVAIL,
        ),
        Recovery.TRANSIENT,
    ),
    **dict.fromkeys(
        (errno.ECONNREFUSED, errno.ECONNRESET, errno.ECONNABORTED, errno.EPIPE, errno.ETIMEDOUT),
        Recovery.TRANSIENT,
    ),
}


def classify_status(status: int) -> Recovery:
    """Classify an HTTP status of 400 or above."""
    return _RECOVERY_BY_STATUS.get(
        status, Recovery.TRANSIENT if status >= 500 else Recovery.PERMANENT
    )


def classify_error_response(status: int, code: str) -> Recovery:
    """Classify an error response from AWS or an object store."""
    return Recovery.TRANSIENT if code in TRANSIENT_CODES else classify_status(status)


def classify_error(error: BaseException) -> Recovery:
    """Classify an exception from Stead, the operating system or the standard library."""
    match error:
        case SteadError() if "recovery" in error.data:
            return Recovery(str(error.data["recovery"]))
        case StorageError():
            if isinstance(error.__cause__, OSError):
                return _classify_os_error(error.__cause__)
            return Recovery.NEEDS_OPERATOR
        case UnavailableError():
            return Recovery.TRANSIENT
        case OSError():
            return _classify_os_error(error)
        case _:
            return Recovery.PERMANENT


def _classify_os_error(error: OSError) -> Recovery:
    match error:
        case OSError() if isinstance(status := getattr(error, "status", None), int):
            # A ProxyError carries the proxy's HTTP status.
            return classify_status(status)
        case ssl.SSLCertVerificationError():
            return Recovery.NEEDS_OPERATOR
        case ssl.SSLEOFError() | ssl.SSLZeroReturnError() | ssl.SSLSyscallError():
            # The server is shutting down.
            return Recovery.TRANSIENT
        case ssl.SSLError():  # The server does not support TLS.
            return Recovery.PERMANENT
        case ConnectionError() | TimeoutError():
            return Recovery.TRANSIENT
        case _:
            if error.errno is None:
                return Recovery.TRANSIENT
            return _RECOVERY_BY_ERRNO.get(error.errno, Recovery.PERMANENT)
