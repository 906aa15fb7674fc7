"""The agent operations for a fleet's depot, which depot_agent.py implements."""

from msgspec import Struct

from stead.hosts.protocol import Operation


class DepotAddress(Struct, frozen=True):
    url: str
    authority: str  # The CA's certificate in PEM format.


class DepotAccess(Struct, frozen=True):
    token: str
    authority: str


class StartDepot(Operation[DepotAddress], tag="start_depot"):
    address: str  # The IP address at which the other hosts reach this one.
    origin_keys: tuple[str, ...]


class GrantDepotAccess(Operation[DepotAccess], tag="depot_access"):
    pass
