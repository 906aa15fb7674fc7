"""Tests for translating the obstore library's errors from SeaweedFS, S3, MinIO and Ceph."""

from __future__ import annotations

import pytest

from depot.server.storage.failure import StorageUnavailableError
from depot.server.storage.object_errors import translate_error

REQUEST = (
    "Generic S3 error: Error performing PUT http://127.0.0.1:8333/packages/blobs/7 in 145.6ms, "
    "after 1 retries, max_retries: 1  - "
)
REFUSED = (
    "RetryError(RetryErrorImpl { inner: Http(HttpError { source: Os { code: 111, message: "
    '"Connection refused" } }) })'
)


def format_error(status: str, code: str = "", message: str = "") -> str:
    text = f"Server returned non-2xx status code: {status}: "
    if code:
        text += (
            '<?xml version="1.0"?>\n'
            f"<Error><Code>{code}</Code><Message>{message}</Message><Resource>/packages</Resource>"
            "</Error>"
        )
    return f"{REQUEST}{text}\n\nDebug source:\nGeneric {{}}"


@pytest.mark.parametrize(
    ("text", "status", "cause"),
    [
        # 507 means that the store is full, 503 a temporary failure, and 500 a misconfiguration.
        (
            format_error("500 Internal Server Error", "InternalError", "No writable volumes"),
            507,
            "InternalError: No writable volumes",
        ),
        (
            format_error("500 Internal Server Error", "InternalError", "Try again."),
            503,
            "InternalError: Try again.",
        ),
        (
            format_error("507 Insufficient Storage", "XMinioStorageFull", "Delete a few objects."),
            507,
            "XMinioStorageFull: Delete a few objects.",
        ),
        (format_error("403 Forbidden", "QuotaExceeded", ""), 507, "QuotaExceeded"),
        (
            format_error("403 Forbidden", "AccessDenied", "Access Denied."),
            500,
            "AccessDenied: Access Denied.",
        ),
        (
            format_error("404 Not Found", "NoSuchBucket", "It does not exist"),
            500,
            "NoSuchBucket: It does not exist",
        ),
        (
            f"{REQUEST}Received redirect without LOCATION, this normally indicates …",
            500,
            "the bucket is in another region",
        ),
        (format_error("403 Forbidden"), 500, "403 Forbidden"),
        (
            format_error("503 Slow Down", "SlowDown", "Reduce your rate."),
            503,
            "SlowDown: Reduce your rate.",
        ),
        (format_error("429 Too Many Requests"), 503, "429 Too Many Requests"),
        (
            format_error("403 Forbidden", "SlowDown", "Reduce your rate."),
            503,
            "SlowDown: Reduce your rate.",
        ),
        (format_error("400 Bad Request", "RequestTimeout", "Idle."), 503, "RequestTimeout: Idle."),
        (
            format_error("409 Conflict", "OperationAborted", "Try again."),
            503,
            "OperationAborted: Try again.",
        ),
        (
            format_error("501 Not Implemented", "NotImplemented", "A header."),
            500,
            "NotImplemented: A header.",
        ),
        (
            f"{REQUEST}HTTP error: error sending request\n\nDebug source:\n{REFUSED}",
            503,
            "Connection refused",
        ),
        (f"{REQUEST}HTTP error: operation timed out", 503, "HTTP error: operation timed out"),
        ("", 503, "failed"),
    ],
)
def test_error_is_translated_to_a_cause_and_status(text: str, status: int, cause: str) -> None:
    """Only 503 is retryable. The failed request is kept in `detail` for the log."""
    error = translate_error("s3://packages", text)
    assert (error.cause, error.data.get("status", 503)) == (cause, status)
    assert isinstance(error, StorageUnavailableError) is (status == 503)
    assert "<?xml" not in str(error.data["detail"])
    if text:
        assert "PUT http://127.0.0.1:8333/packages/blobs/7" in str(error.data["detail"])
