"""Determine whether a browser connected over TLS."""

from __future__ import annotations

from collections.abc import Mapping


def get_browser_scheme(headers: Mapping[str, str], fallback: str) -> str:
    """Return the scheme in the browser's address bar, either `https` or `http`.

    Each proxy may append a value to X-Forwarded-Proto, and the first value comes from the proxy
    nearest the browser. Without a valid value, return `fallback`, which is the scheme of the
    connection to this server.
    """
    forwarded = headers.get("X-Forwarded-Proto", "").partition(",")[0].strip().lower()
    return forwarded if forwarded in ("https", "http") else fallback
