"""Choose the proxy for a request.

HTTPS_PROXY applies to https URLs and HTTP_PROXY to http URLs. NO_PROXY lists the hosts that are
reached directly. As in curl, the lowercase variables take precedence. Requests to a depot use only
STEAD_PROXY.

The local host and link-local addresses, where clouds serve instance metadata, are always reached
directly. Messages never include a proxy's URL, because it may contain a password.
"""

from __future__ import annotations

import errno
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import ip_network
from typing import Final
from urllib.parse import quote, unquote, urlsplit

from steadlib.http.loopback import is_loopback, parse_ip_literal
from steadlib.http.network_error import ProxyError

DEFAULT_PORTS: Final = {"http": 80, "https": 443}
DEPOT_VARIABLE: Final = "STEAD_PROXY"
# The IPv6 address of the EC2 metadata service is not link-local.
EC2_METADATA: Final = parse_ip_literal("fd00:ec2::254")


@dataclass(frozen=True, slots=True, kw_only=True)
class Proxy:
    """An HTTP proxy.

    `variable` is the environment variable to mention in messages. `login` has the form
    `USER:PASSWORD`.
    """

    host: str
    port: int
    variable: str
    login: str = field(default="", repr=False)

    @property
    def url(self) -> str:
        """The proxy's URL, including the password."""
        user, colon, password = self.login.partition(":")
        host = f"[{self.host}]" if ":" in self.host else self.host
        login = quote(user, safe="") + colon + quote(password, safe="")
        if login:
            return f"http://{login}@{host}:{self.port}"
        return f"http://{host}:{self.port}"

    @property
    def headers(self) -> dict[str, str]:
        """The headers to send to the proxy itself."""
        if not self.login:
            return {}
        encoded_login = b64encode(self.login.encode()).decode()
        return {"Proxy-Authorization": f"Basic {encoded_login}"}

    def __str__(self) -> str:
        return f"proxy {self.host}:{self.port} in {self.variable}"


def choose_proxy(url: str, environ: Mapping[str, str]) -> Proxy | None:
    """Return the proxy for a URL, or None for a direct connection.

    Raise ProxyError if the environment variable does not specify an HTTP proxy.
    """
    parts = urlsplit(url)
    variable = f"{parts.scheme}_proxy"
    if parts.scheme not in DEFAULT_PORTS or not parts.hostname:
        return None
    name = variable if environ.get(variable) else variable.upper()
    text = environ.get(name, "").strip()
    no_proxy = environ.get("no_proxy") or environ.get("NO_PROXY") or ""
    if not text or is_direct(parts.hostname, parts.port or DEFAULT_PORTS[parts.scheme], no_proxy):
        return None
    return parse(text, name)


def parse(text: str, variable: str) -> Proxy:
    """Parse `http://[USER:PASSWORD@]HOST:PORT`. The scheme is optional."""
    try:
        parts = urlsplit(text if "://" in text else f"http://{text}")
        port = parts.port or DEFAULT_PORTS["http"]
        usable = parts.scheme == "http" and bool(parts.hostname)
    except ValueError:  # The port is invalid, or a bracket is unbalanced.
        usable = False
    if not usable:
        raise ProxyError(
            f"{variable} is not a valid HTTP proxy URL: use http://[USER:PASSWORD@]HOST:PORT",
            number=errno.EINVAL,
        )
    login = ""
    if parts.username is not None:
        login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
    return Proxy(host=parts.hostname or "", port=port, variable=variable, login=login)


def parse_depot_proxy(text: str) -> str:
    """Return the value of STEAD_PROXY as a URL for aiohttp, or raise ProxyError.

    An https URL is allowed, because aiohttp can encrypt the connection to the proxy.
    """
    text = text.strip()
    if text.lower().startswith("https://"):
        # `parse` accepts only http, so validate the rest of the URL under that scheme.
        parse("http" + text[len("https") :], DEPOT_VARIABLE)
        return text
    return parse(text, DEPOT_VARIABLE).url


def is_direct(host: str, port: int, no_proxy: str) -> bool:
    """Return whether a server is reached without a proxy.

    `no_proxy` lists domains, addresses and networks, each with an optional port. A domain includes
    its subdomains, and `*` matches every server.
    """
    host = host.lower().rstrip(".").partition("%")[0]  # Remove an IPv6 zone, such as `%eth0`.
    address = parse_ip_literal(host)
    if (
        is_loopback(host)
        or host.endswith(".localhost")
        or (address is not None and (address.is_link_local or address == EC2_METADATA))
    ):
        return True
    return any(
        _matches_entry(entry, host, port) for entry in no_proxy.lower().replace(",", " ").split()
    )


def _matches_entry(entry: str, host: str, port: int) -> bool:
    """Return whether a NO_PROXY entry matches the server."""
    if entry == "*":
        return True
    name, colon, number = entry.rpartition(":")
    # Recognize `HOST:PORT` and `[IPV6]:PORT`, but not the last group of a bare IPv6 address.
    if colon and number.isdecimal() and (name.startswith("[") or ":" not in name):
        if int(number) != port:
            return False
        entry = name
    entry = entry.removeprefix("[").removesuffix("]")
    address = parse_ip_literal(host)
    if address is not None:
        try:
            return address in ip_network(entry, strict=False)
        except ValueError:  # The entry is a host name.
            return False
    entry = entry.removeprefix("*").strip(".")
    return bool(entry) and (host == entry or host.endswith(f".{entry}"))
