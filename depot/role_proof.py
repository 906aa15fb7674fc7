"""Define what a host signs to prove its AWS role to a depot.

The signature covers the address at which the host reaches the depot, so one depot cannot replay the
proof to another.

The client and the server share this module.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final
from urllib.parse import urlsplit

# The value that is given in place of a token to sign in with an AWS role. `stead sup run
# --join-with` uses the same name.
AWS_STS: Final = "aws-sts"


def extract_address(url: str) -> str:
    """Return the `host:port` of a depot's URL."""
    parts = urlsplit(url)
    host = (parts.hostname or "").rstrip(".")
    port = parts.port or (443 if parts.scheme == "https" else 80)
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def compute_binding(address: str) -> bytes:
    """Return the signed header value that binds a proof to a depot's address.

    Proofs for joining a ring use a different BLAKE2b personalization string (`person`).
    """
    return blake2b(address.encode(), digest_size=32, person=b"stead depot").digest()
