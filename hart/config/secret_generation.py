"""Generate the random value of a secret."""

from __future__ import annotations

import re
import secrets
from base64 import b64encode
from typing import Final

APP_KEY: Final = re.compile(r"(?i)(?:^|\.)app_key$")  # `APP_KEY` or `env.APP_KEY`.
SECRET_BYTES: Final = 32


def generate_secret(key: str = "") -> str:
    """Generate a random secret that never needs quoting.

    It is long enough for Rails, Django, Symfony and Phoenix. An APP_KEY is generated in Laravel's
    format, which other frameworks also accept.
    """
    if APP_KEY.search(key):
        return f"base64:{b64encode(secrets.token_bytes(SECRET_BYTES)).decode()}"
    return secrets.token_hex(SECRET_BYTES)
