"""Redact secret values from output."""

import re
from typing import Any, Final

REDACTED = "***"
# Matches `postgres://user:secret` in `postgres://user:secret@host`. The group is the part before
# the password.
PASSWORD: Final = re.compile(r"(?i)(\b[a-z][a-z0-9+.-]{0,20}://[^/\s\"'@:]*:)[^/\s\"'@]+(?=@)")


def redact_url_passwords(value: Any) -> Any:
    """Redact the passwords of any URLs in a string. Return other values unchanged."""
    if isinstance(value, str) and "://" in value:
        return PASSWORD.sub(r"\1***", value)
    return value
