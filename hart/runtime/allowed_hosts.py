"""The variables in which Django expects its domains. It responds with 400 for any other domain."""

from collections.abc import Sequence
from typing import Final

ALLOWED_HOSTS_VARIABLES: Final = ("ALLOWED_HOSTS", "DJANGO_ALLOWED_HOSTS")


def format_allowed_hosts(domains: Sequence[str]) -> str:
    """Format domains for Django's ALLOWED_HOSTS, where `*.example.org` is `.example.org`."""
    patterns = [domain.removeprefix("*") or "*" for domain in domains]
    return ",".join([*patterns, "localhost", "127.0.0.1"])
