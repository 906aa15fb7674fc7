"""Encode a secret for the ring so that services receive exactly the original value.

Every version of Stead strips a byte order mark and one trailing newline when it reads a secret (see
`steadlib.text.decode_secret_line`). Changing that would alter the values that running services get
from existing secrets. A value that would lose either character is therefore stored with an extra
one. Backups, restores and changes of a secret's readers copy the stored form unchanged.
"""

from __future__ import annotations

from typing import Final

from steadlib.errors import LimitError, UsageError
from steadlib.limits import SECRET_MAX
from steadlib.text import BYTE_ORDER_MARK

SOPS_PREFIX: Final = "ENC[AES256_GCM,"


def encode_secret(value: str, subject: str) -> str:
    """Return the stored form of a non-empty value, unless it is encrypted or too large."""
    if value.startswith(SOPS_PREFIX):
        raise UsageError(
            subject,
            "is still encrypted by SOPS, so it was not stored",
            next="decrypt the value with sops decrypt, or run the command through sops exec-env",
        )
    if value.startswith(BYTE_ORDER_MARK):
        value = BYTE_ORDER_MARK + value
    if value.endswith(("\n", "\r")):
        value += "\r\n"
    if len(value.encode()) > SECRET_MAX:
        raise LimitError(
            subject,
            f"is larger than {SECRET_MAX} bytes",
            next="split the value, or let the application read it from a file",
        )
    return value
