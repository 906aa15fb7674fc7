"""Resend a request with an operator's signature if a locked ring asks for one."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from steadlib.errors import DeniedError, ErrorCode

SIGNATURE_FIELD: Final = "signature"  # The field of a request that holds the signed grant.
NO_KEY: Final = b""  # The value of that field if the user has no operator's key.
# A challenge is valid once, so a request that is resent after a lost connection needs another.
CHALLENGES_MAX: Final = 3

Fields = Mapping[str, object]
# A function that takes a challenge and a request, and returns the value of SIGNATURE_FIELD.
Sign = Callable[[bytes, Fields], bytes]


def send_signed(request: Fields, transmit: Callable[[Fields], Any], sign: Sign) -> Any:
    """Return the result of `transmit`. A request that is challenged has had no effect."""
    signed = request
    for _ in range(CHALLENGES_MAX):
        try:
            return transmit(signed)
        except DeniedError as error:
            challenge = error.data.get("challenge")
            if error.error_code != ErrorCode.SIGNATURE_REQUIRED or not isinstance(challenge, str):
                raise
        signed = {**request, SIGNATURE_FIELD: sign(bytes.fromhex(challenge), request)}
    return transmit(signed)
