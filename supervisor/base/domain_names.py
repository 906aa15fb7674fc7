"""Convert internationalized domain names to the ASCII form that clients request.

Python's own codec implements IDNA 2003, which turns `straße` into `strasse`, a different domain.
Browsers follow UTS 46 without transitional processing, and so does this module.
"""

from __future__ import annotations

import idna

from steadlib.http.loopback import parse_ip_literal


def to_ascii(text: str) -> str:
    """Return the name in lowercase ASCII without a final dot, or "" if it cannot be encoded.

    ASCII labels such as `*` are not validated.
    """
    if text.isascii():
        return text.rstrip(".").lower()
    try:
        labels = idna.uts46_remap(text, std3_rules=False).rstrip(".").split(".")
        return ".".join(map(_encode_label, labels))
    except UnicodeError:
        return ""


def _encode_label(label: str) -> str:
    if label.isascii():
        return label
    try:
        return idna.alabel(label).decode()
    except idna.IDNAError:
        # IDNA 2008 excludes symbols such as emoji, which browsers and some registries accept.
        encoded = label.encode("idna")
        if encoded.decode("idna") != label:
            raise
        return encoded.decode()


def can_be_certified(domain: str) -> bool:
    """Return whether a domain is a full DNS name, and not `*` or an IP address."""
    return "." in domain and parse_ip_literal(domain) is None
