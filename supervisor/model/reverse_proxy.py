"""The names of Stead's reverse proxy, and the judgement of its response to a test request."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

WEB_SERVER: Final = "web-server"
PROXY_GROUP: Final = f"{WEB_SERVER}.default"
DEFAULT_AUTHORITY: Final = "letsencrypt"  # It issues the certificates unless a file names another.
PROXY_PACKAGE: Final = f"stead/{WEB_SERVER}"
PROXY_PACKAGES: Final = (WEB_SERVER, "nginx", "haproxy")  # The names of all known proxies.
MAINTENANCE_KEY: Final = "maintenance"  # This rule of a site replaces its pages.
GATEWAY_ERRORS: Final = (502, 503, 504)


class SiteResponse(Struct, kw_only=True):
    """The reverse proxy's response to a request for a page.

    `status` is 0 if there was no response, in which case `error` says why. `group` is the service
    group to which the proxy routed a request for the home page, or "none". It is empty for other
    pages, and older proxies never set it.
    """

    status: int = 0
    group: str = ""
    error: str = ""


def describe_routing_error(group: str, response: SiteResponse) -> str:
    """Describe why a service group did not get the request, or return "" if it did."""
    if response.error:
        return f"is not responding: {response.error}"
    if response.group == "none":
        return "is not routed to any service"
    if response.group not in ("", group):
        return f"is routed to {response.group.removesuffix('.default')}"
    if response.status in GATEWAY_ERRORS:
        return f"is not responding: HTTP {response.status}"
    return ""


def describe_page_error(response: SiteResponse) -> str:
    """Describe the application's response if it is a failure, or else return ""."""
    if not is_page_error(response.status):
        return ""
    hint = ", so the application may not accept this domain" if response.status == 400 else ""
    return f"returns HTTP {response.status} for its home page{hint}"


def is_page_error(status: int) -> bool:
    """Return whether a status code is a failure of a home page.

    401, 403 and 404 are normal. Frameworks such as Django return 400 for an unknown domain.
    """
    return status == 400 or status >= 500
