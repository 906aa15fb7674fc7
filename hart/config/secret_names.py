"""Recognize secrets and development settings by name."""

from __future__ import annotations

import re
from typing import Final

# Names that suggest a secret, such as `DB_PASSWORD`, `API_KEY` or `SENTRY_DSN`.
SECRET: Final = re.compile(
    r"(?i)secret|password|passwd|passphrase|token|(?:^|[_.])(?:salt|pepper)$|_(?:pass|pwd)$|(?:^|_)key$|credential|private|dsn"
)
# Names of secrets that only the application itself uses, such as `SECRET_KEY_BASE` or `JWT_SECRET`.
INTERNAL_SECRET: Final = re.compile(
    r"(?i)(?:.*[_.])?(?:secret(?:_?key)?(?:_base)?|(?:jwt|session|cookie|app|encryption|signing|hash|csrf|auth|cipher)_?(?:secret|key|token|salt)"
    r"(?:_key)?|salt|pepper)"
)
# Names that indicate a credential issued by a third party, such as `STRIPE_SECRET_KEY`.
THIRD_PARTY: Final = re.compile(
    r"(?i)(?:^|[_.])(?:client|consumer|webhook|oauth\d?|aws|s3|stripe|github|gitlab|google|azure|slack|twilio|captcha|smtp)(?:_|$)"
)
# Unlike `is_secret`, this does not match settings about secrets, such as TOKEN_LIFETIME.
CREDENTIAL: Final = re.compile(r"(?i).*(?:secret|pass(?:word|wd|phrase)?|pwd|token|_key|apikey)")
URL_PASSWORD: Final = re.compile(r"://[^/@:]*:[^/@]+@")
NO_CREDENTIAL: Final = re.compile(r"(?i)true|false|yes|no|on|off|null|[01]|/.*")
DEVELOPMENT: Final = re.compile(
    r"(?i)\w*(?:DEBUG|RELOAD|NO_SSL)=(?:1|true|on|yes)|\w*(?:ENV|ENVIRONMENT)=(?:dev\w*|local)"
)


def is_secret(name: str, value: str = "") -> bool:
    """Return whether a value should be hidden. A URL with credentials counts as secret."""
    return bool(SECRET.search(name)) or "@" in value


def is_internal_secret(name: str) -> bool:
    """Return whether a secret is internal to the application, so any random value works.

    A session key is an internal secret. A cloud provider's API key is not.
    """
    return bool(INTERNAL_SECRET.fullmatch(name)) and not THIRD_PARTY.search(name)


def is_session_key(name: str) -> bool:
    """Return whether frameworks have a publicly known default for an internal secret, or none.

    Examples are `secret_key_base` and `env.APP_KEY`.
    """
    return is_internal_secret(name) and bool(re.search(r"(?i)secret|(?:^|\.)app_key$", name))


def is_credential(name: str, value: str) -> bool:
    is_named = is_internal_secret(name) or CREDENTIAL.fullmatch(name) or URL_PASSWORD.search(value)
    return bool(is_named) and not NO_CREDENTIAL.fullmatch(value)
