"""Classification of object store errors by their status, code and message.

A wrong bucket or wrong credentials is a permanent error that is not worth retrying. A full store
recovers once space is freed. All other errors are considered transient.

The requests are made in objects.py.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from depot.server.storage.failure import StorageUnavailableError
from steadlib.errors import SteadError, StorageError
from steadlib.recovery import Recovery, classify_error_response

RETRY_AFTER_S: Final = 5  # How long a client should wait before retrying.
CONFLICT: Final = 409  # A conflict with a concurrent request.
# Matches, for example, `status code: 403 Forbidden`.
_STATUS: Final = re.compile(r"status code: (\d{3}[ \w]*)")
_CODE: Final = re.compile(r"<Code>([^<]+)</Code>")
_MESSAGE: Final = re.compile(r"<Message>([^<]+)</Message>")
# Matches the message of a connection error, such as `message: "Connection refused"`.
_CONNECTION_ERROR: Final = re.compile(r'message: "([^"]+)"')
# This is how obstore reports status 301. It does not include the response body.
_WRONG_REGION: Final = "redirect without LOCATION"
# Matches the ways in which various object stores report that they are full.
_FULL: Final = re.compile(
    r"^507|StorageFull|Quota|InsufficientStorage|no (writable|free) volumes|no space", re.IGNORECASE
)


class StoreError(NamedTuple):
    """An error from an object store, or a connection error if `status` is None.

    `reason` holds the store's error code and message, and `detail` describes the whole request.
    """

    status: int | None
    reason: str
    detail: str


def parse_store_error(text: str) -> StoreError:
    """Parse the text of an obstore exception.

    The text is a sentence that ends with the store's XML response, followed by debug fields.
    """
    sentence, _, fields = text.strip().partition("\n\nDebug source:")
    if _WRONG_REGION in sentence:
        return StoreError(301, "the bucket is in another region", " ".join(sentence.split()))
    status = _extract(_STATUS, sentence).strip()
    code = _extract(_CODE, sentence).strip()
    message = _extract(_MESSAGE, sentence).strip()
    connection_error = _extract(_CONNECTION_ERROR, fields)
    # Use the most specific description that is available.
    reason = (
        ": ".join(filter(None, (code, message)))
        or status
        or connection_error
        or sentence.rpartition(" - ")[2]
        or "failed"
    )
    detail = " ".join(sentence.partition("<?xml")[0].split())
    return StoreError(int(status[:3]) if status else None, reason, detail)


def _extract(pattern: re.Pattern[str], text: str) -> str:
    """Return the text of the pattern's only group, or an empty string if it does not match."""
    match = pattern.search(text)
    return match.group(1) if match else ""


def translate_error(location: str, text: str) -> SteadError:
    """Convert an obstore message to an operator-facing error about `location`.

    The error's `told` value is the message for clients, who must not see the operator's details
    (see failure.py).
    """
    status, reason, detail = parse_store_error(text)
    if _FULL.search(f"{status} {reason}"):
        advice = "free some space in the object store, or raise its quota"
        return StorageError(
            location,
            reason,
            next=advice,
            status=507,
            detail=detail,
            told="its object store is full",
        )
    code = reason.partition(":")[0]
    is_permanent = (
        status is not None
        and classify_error_response(status, code) is not Recovery.TRANSIENT
        and status != CONFLICT
    )
    if is_permanent:
        advice = (
            "check the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and the "
            "bucket's policy"
        )
        if "region" in reason:
            advice = "correct region=NAME in --blobs or STEAD_DEPOT_BLOBS, or AWS_REGION"
        elif "Bucket" in reason:
            advice = "create the bucket, or correct --blobs and STEAD_DEPOT_BLOBS"
        return StorageError(
            location,
            reason,
            next=advice,
            status=500,
            detail=detail,
            told="its object store rejected the request",
        )
    advice = "check that the object store is running and reachable, then try again"
    client_message = "its object store is not responding"
    return StorageUnavailableError(
        location,
        reason,
        next=advice,
        retry_after_s=RETRY_AFTER_S,
        detail=detail,
        told=client_message,
    )
