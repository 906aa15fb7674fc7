"""Request a site's home page from this machine, as a browser would."""

from __future__ import annotations

import http.client
import re
import socket
import string
from collections.abc import Mapping
from contextlib import closing
from fnmatch import fnmatchcase
from http.cookiejar import CookieJar
from typing import Final
from urllib.parse import quote, urldefrag, urljoin, urlsplit
from urllib.request import Request, getproxies, proxy_bypass

from msgspec import Struct

from steadlib.http.unverified_tls import get_fingerprint, start_tls

PORTS: Final = {"http": 80, "https": 443}
REDIRECT_CODES: Final = (301, 302, 303, 307, 308)
MAX_REDIRECTS: Final = 10
CONNECT_TIMEOUT_S: Final = 4.0
# RFC 2606 reserves these names, so public DNS does not lead to anyone's site.
RESERVED_DOMAIN: Final = re.compile(r"(.*\.)?(test|invalid|localhost|example(\.(com|net|org))?)")
HEADERS: Final = {"User-Agent": "stead", "Accept": "text/html,*/*"}


class Visit(Struct, frozen=True, kw_only=True):
    """The outcome of a visit's last request, which has either a `status` or an `error`."""

    url: str
    status: int = 0
    error: str = ""
    closed_port: int = 0  # The port, if it did not accept the connection.
    fingerprint: str = ""  # The SHA-256 of the server's certificate, if it has used TLS.


def is_reserved(domain: str) -> bool:
    return RESERVED_DOMAIN.fullmatch(domain) is not None


def resolve(name: str) -> set[str]:
    try:
        return {str(entry[4][0]) for entry in socket.getaddrinfo(name, None)}
    except OSError, UnicodeError:
        return set()


def has_route(address: str) -> bool:
    """Return whether this machine has a route to an IP address. This sends nothing."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((address, PORTS["http"]))
    except OSError:
        return False
    return True


def needs_proxy(domain: str) -> bool:
    """Return whether this machine reaches the web only through an HTTP proxy."""
    return not getproxies().keys().isdisjoint(PORTS) and not proxy_bypass(domain)


def try_connection(address: str, port: int) -> str:
    """Return why a port accepts no connection, or "" if it does."""
    try:
        socket.create_connection((address, port), CONNECT_TIMEOUT_S).close()
    except OSError as error:
        return error.strerror or "timed out"
    return ""


def visit(address: str, url: str, domains: Mapping[str, bool], timeout_s: float) -> Visit:
    """Request `url` at `address`, and follow the redirects that stay within the site.

    `domains` maps each of the site's domains, which may have a wildcard, to whether it has HTTPS.
    """
    cookies = CookieJar()
    for _ in range(MAX_REDIRECTS):
        outcome, location = _request(address, url, cookies, timeout_s)
        if outcome.status not in REDIRECT_CODES or not (url := _follow(url, location, domains)):
            return outcome
    return Visit(url=url, error="too many redirects")


def _follow(url: str, location: str, domains: Mapping[str, bool]) -> str:
    """Return the target of a redirect, or "" if it is outside the site."""
    try:
        # http.client has decoded the header as Latin-1.
        target = urljoin(url, quote(location, safe=string.punctuation, encoding="latin-1"))
        parts = urlsplit(target)
        is_web = parts.scheme in PORTS and parts.port in (None, PORTS[parts.scheme])
    except ValueError:
        return ""
    is_inside = any(
        fnmatchcase(parts.hostname or "", domain) and (is_secure or parts.scheme == "http")
        for domain, is_secure in domains.items()
    )
    return urldefrag(target).url if location and is_web and is_inside else ""


def _request(address: str, url: str, cookies: CookieJar, timeout_s: float) -> tuple[Visit, str]:
    """Send one request, and return its outcome and the `Location` header."""
    request = Request(url, headers=HEADERS)  # noqa: S310  It only carries the cookies.
    cookies.add_cookie_header(request)
    parts = urlsplit(url)
    domain, port = parts.hostname or "", parts.port or PORTS[request.type]
    try:
        plain = socket.create_connection((address, port), CONNECT_TIMEOUT_S)
    except OSError as error:
        return Visit(url=url, error=error.strerror or "timed out", closed_port=port), ""
    try:
        with plain, closing(http.client.HTTPConnection(domain, parts.port)) as connection:
            plain.settimeout(timeout_s)
            secure = start_tls(plain, domain) if request.type == "https" else None
            connection.sock = secure or plain
            fingerprint = get_fingerprint(secure) if secure else ""
            path = f"/{request.selector.removeprefix('/')}"
            connection.request("GET", path, headers=dict(request.header_items()))
            with connection.getresponse() as response:  # The body may be an endless stream.
                cookies.extract_cookies(response, request)
                outcome = Visit(url=url, status=response.status, fingerprint=fingerprint)
                return outcome, response.getheader("Location", "")
    except (OSError, ValueError, http.client.HTTPException) as error:
        return Visit(url=url, error=str(error) or "no response"), ""
