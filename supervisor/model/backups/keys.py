"""The keys that encrypt backups."""

from __future__ import annotations

import secrets


def generate_key() -> str:
    return secrets.token_hex(32)
