"""The variables in which Django expects its domains. It responds with 400 for any other domain."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

ALLOWED_HOSTS_VARIABLES: Final = ("ALLOWED_HOSTS", "DJANGO_ALLOWED_HOSTS")


def format_allowed_hosts(domains: Sequence[str]) -> str:
    """Format domains for Django's ALLOWED_HOSTS, where `*.example.org` is `.example.org`."""
    patterns = [domain.removeprefix("*") or "*" for domain in domains]
    return ",".join([*patterns, "localhost", "127.0.0.1"])


def suggest_separator(config: Mapping[str, Any], domains: Sequence[str], how: str) -> str:
    """Return the first advice for status 400, or "" unless Stead has set the allowed hosts.

    `how` says where the user sets a variable.
    """
    value, variables = format_allowed_hosts(domains), config.get("env")
    if not isinstance(variables, Mapping):
        return ""
    names = [name for name in ALLOWED_HOSTS_VARIABLES if variables.get(name) == value]
    if not names:
        return ""
    return (
        f'Stead has set {" and ".join(names)} to "{value}": if the application does not split '
        f"that at commas, set your own value {how}; otherwise, "
    )
