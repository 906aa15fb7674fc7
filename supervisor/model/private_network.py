"""The tunnel addresses in the census, which the feature `private_network` provides."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import IPv4Network
from typing import Final

from msgspec import Struct, field

NETWORK_SERVICE: Final = "private-network"
NETWORK_GROUP: Final = f"{NETWORK_SERVICE}.default"
INTERFACE: Final = "stead0"
DEFAULT_PORT: Final = 9639
FLEET_NETWORK: Final = "_fleet"  # The name of a project's network cannot begin with an underscore.


class PrivateNetwork(Struct, frozen=True, kw_only=True):
    """The private network as one host sees it. `range` is None if that host has no tunnel.

    `addresses` holds the tunnel addresses of the host and its peers by member ID, and `users` the
    hosts whose members of each group are reached at those addresses. The `linked_hosts` use a
    network together with this host. There, a spec chooses its address, so a rollout changes it.
    """

    range: IPv4Network | None = None
    port: int = DEFAULT_PORT
    addresses: Mapping[str, str] = field(default_factory=dict)
    users: Mapping[str, frozenset[str]] = field(default_factory=dict)
    linked_hosts: frozenset[str] = frozenset()

    def get_address(self, group: str, member_id: str, *, is_chosen: bool | None = None) -> str:
        """Return a member's tunnel address, or "" if it is reached at its ring address.

        `is_chosen` says whether the member has chosen the tunnel. With None, its group decides.
        """
        if is_chosen is False:
            return ""
        if is_chosen and member_id in self.linked_hosts:
            return self.addresses[member_id]
        return self.addresses.get(member_id, "") if member_id in self.users.get(group, ()) else ""


NO_NETWORK: Final = PrivateNetwork()
