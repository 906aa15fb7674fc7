"""Decide which host runs the fleet's depot, and whether only members may connect to it.

The *depot* serves the packages. The *declaration* is the fleet file as the ring stores it, and its
`depot_authority` is the CA certificate of a depot that Stead has set up itself.
"""

from typing import Final

from supervisor.fleet.core.declaration import Declaration

DEPOT_ROLE: Final = "depot"
DEPOT_PORT: Final = 9636


def find_declared_depot_host(declaration: Declaration) -> str:
    """Return the host on which Stead runs the declared depot, or "" if it runs none."""
    # A fleet file cannot name a CA, so only a depot that Stead runs has a `depot_authority`.
    with_role = (key for key, host in declaration.hosts.items() if DEPOT_ROLE in host.roles)
    return declaration.depot_host or (next(with_role, "") if declaration.depot_authority else "")


def list_member_ports(declaration: Declaration, member_id: str) -> tuple[int, ...]:
    """Return the TCP ports that a host must close to all but the ring's members."""
    if not (declaration.protection.isolate and declaration.depot_authority):
        return ()
    depot_host = declaration.hosts.get(find_declared_depot_host(declaration))
    return (DEPOT_PORT,) if depot_host and depot_host.member_id == member_id else ()
