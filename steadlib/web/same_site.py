"""Protect forms against cross-site request forgery (CSRF).

A request that may change state is accepted only if the browser reports that it comes from the same
site, so forms need no token. Every browser since 2020 sends `Sec-Fetch-Site` over TLS and to the
local host. Without that header, `Origin` is checked instead.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from steadlib.errors import DeniedError

SAFE_METHODS: Final = frozenset({"GET", "HEAD", "OPTIONS"})


def check_same_site(method: str, headers: Mapping[str, str], host: str) -> None:
    """Raise DeniedError with status 403 for an unsafe cross-site request.

    `host` is the name that the browser used to reach this server.
    """
    if method in SAFE_METHODS:
        return
    site = headers.get("Sec-Fetch-Site")
    if site:
        # "none" means that the user started the request, for example from a bookmark.
        is_cross_site = site not in ("same-origin", "none")
    else:
        is_cross_site = urlsplit(headers.get("Origin", "")).netloc != host
    if is_cross_site:
        advice = (
            "submit the form from this server's own page; if you use a proxy, make it forward the "
            "Host header"
        )
        raise DeniedError(
            "this request", "was blocked as a cross-site request", next=advice, status=403
        )
