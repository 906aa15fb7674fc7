"""Look up this host's address in the instance metadata, to register it with load balancers."""

from __future__ import annotations

from steadlib.clouds.aws.client import Aws
from steadlib.errors import UnavailableError


async def get_host_address(aws: Aws, *, ipv6: bool = False) -> str:
    """Return this instance's private IPv4 address, or its IPv6 address if `ipv6` is true.

    Raise UnavailableError if the instance has no such address.
    """
    if ipv6:
        address = await aws.metadata.get("meta-data/ipv6")
    else:
        address = (await aws.metadata.identity()).address
    if not address:
        address_kind = "IPv6" if ipv6 else "private IPv4"
        raise UnavailableError(
            "this instance",
            f"has no {address_kind} address",
            next="add address=ADDRESS to the load balancer setting",
        )
    return address
