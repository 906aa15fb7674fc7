"""Rules for permitting secret sources, selecting JSON keys and scheduling refreshes.

A group's configuration comes from other hosts, so this host's operator decides which local files
and environment variables it may read. A permission is `file:/PATH`, `file:/DIR/` (including
everything below it), `env:NAME` or `env:PREFIX*`. Access to AWS secrets is controlled by the host's
IAM role.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any, Final

from hart.config.secret_reference import ENVIRONMENT, FILE, FORMS, SecretReference, SecretValue
from steadlib.backoff import compute_backoff_s
from steadlib.errors import DeniedError, NotFoundError, UsageError
from steadlib.limits import UPDATE_JITTER

# The delay after the first failed read. It grows with each further failure.
SECRET_RETRY_S: Final = 2.0
LOCAL_SOURCES = (FILE, ENVIRONMENT)


def validate_permission(text: str) -> str:
    """Validate and return a value of `--allow-secret`, or raise UsageError."""
    source, _, name = text.partition(":")
    base_name = name.removesuffix("/") if source == FILE else name.removesuffix("*")
    is_valid = source in LOCAL_SOURCES and (
        FORMS[source].fullmatch(base_name) or name in ("/", "*")
    )
    if not is_valid:
        raise UsageError(
            f"--allow-secret {text}", "is not file:/PATH, file:/DIR/, env:NAME or env:PREFIX*"
        )
    return text


def may_read(allowed: Iterable[str], source: str, name: str) -> bool:
    """Return whether a permission matches the secret exactly, or by directory or prefix."""
    if source not in LOCAL_SOURCES:
        return True
    for permission in allowed:
        if not permission.startswith(f"{source}:"):
            continue
        _, _, pattern = permission.partition(":")
        is_prefix = pattern.endswith("/") if source == FILE else pattern.endswith("*")
        matches = name.startswith(pattern.removesuffix("*")) if is_prefix else name == pattern
        if matches:
            return True
    return False


def check_allowed(allowed: Iterable[str], source: str, name: str) -> None:
    """Raise DeniedError unless the operator allows configurations to read the secret."""
    if not may_read(allowed, source, name):
        raise DeniedError(
            f"secret {source}:{name}",
            "this host does not allow configurations to read this secret",
            next=f"stead sup run --allow-secret {source}:{name}",
        )


def extract_value(text: str, reference: SecretReference) -> SecretValue:
    """Return the whole secret, or the value of the JSON key that the reference selects.

    Raise NotFoundError if the key has no usable value. The error never contains any part of the
    secret.
    """
    if not reference.key:
        return text
    try:
        parsed: Any = json.loads(text)
    except ValueError:
        parsed = None
    if not isinstance(parsed, dict):
        raise NotFoundError(
            f"secret {reference}",
            "is not a JSON object, so it has no keys",
            next="reference the secret without #KEY",
        )
    if reference.key not in parsed:
        raise NotFoundError(
            f"secret {reference}",
            f"has no key {reference.key}",
            next="list its keys with `aws secretsmanager get-secret-value`",
        )
    value = parsed[reference.key]
    if not isinstance(value, SecretValue):
        raise NotFoundError(
            f"secret {reference}",
            "is not a string or a number",
            next="reference a key that has a scalar value",
        )
    return value


def next_read_s(period_s: float, failures: int, random_fraction: float) -> float:
    """Return the seconds until a secret is read again, with backoff and jitter.

    `failures` is the number of consecutive failures, and `random_fraction` is a random number in
    [0, 1).
    """
    if failures:
        return compute_backoff_s(failures, min(SECRET_RETRY_S, period_s), period_s, random_fraction)
    return period_s * (1 - UPDATE_JITTER + 2 * UPDATE_JITTER * random_fraction)
