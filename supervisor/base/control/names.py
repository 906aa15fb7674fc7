"""Parse service and group names in the forms that users and Habitat write."""

from __future__ import annotations

from hart.ident import Ident
from steadlib.errors import FormatError

# `Ident` validates names, but needs an origin to do so.
_PLACEHOLDER_ORIGIN = "o"


def parse_service_name(text: str) -> tuple[str, str]:
    """Parse a service reference into a (service, group) tuple. The group may be empty.

    The accepted forms are `web`, `web.default`, `web.default@acme`, `core/web` and
    `core/web/1.2.0`. A Habitat organization (`@acme`) is ignored. Raise FormatError if the name is
    invalid.
    """
    if text.count("/") > 1:
        return Ident.parse(text).name, ""
    origin, slash, rest = text.rpartition("/")
    name, _, group = rest.partition("@")[0].partition(".")
    try:
        service_name = Ident(origin if slash else _PLACEHOLDER_ORIGIN, name).name
        group_name = Ident(_PLACEHOLDER_ORIGIN, group).name if group else ""
    except FormatError:
        raise FormatError(
            f"service {text!r}",
            "is not a valid service name",
            next="use a name such as web, web.default or core/web",
        ) from None
    return service_name, group_name


def normalize_group_name(text: str) -> str:
    """Strip the Habitat-specific organization and origin from a service group name.

    Both `web.default@acme` and `core/web.default` become `web.default`. Text in any other form is
    returned unchanged.
    """
    last_segment = text.rpartition("/")[2]
    if "." not in last_segment or text.count("/") >= 2:
        return text
    without_organization = text.partition("@")[0]
    return without_organization.rpartition("/")[2]
