"""Decide whether a fleet closes its ports, and whether it encrypts the traffic between its hosts.

- `isolate` in `[fleet]` is the default of the services' own `isolate`, and also closes the depot.
- `private-network` sends the traffic between hosts through a tunnel. It follows `isolate`.
- Without `isolate`, a fleet keeps the default with which it began. That is `true` if it began on
  SSH hosts that ran no service. Deleting the key therefore undoes adding it.
"""

from __future__ import annotations

from stead.fleet.fleet_file import FleetFile
from stead.fleet.ring import RingState
from steadlib.errors import FormatError
from supervisor.features.fleet.core.declaration import Protection
from supervisor.model.private_network import NETWORK_GROUP


def choose_protection(fleet: FleetFile, state: RingState | None) -> Protection:
    """Return the protection that a file asks for. `state` is None if there is no ring yet."""
    has_only_ssh_hosts = bool(fleet.hosts) and fleet.ssh_hosts == list(fleet.hosts)
    has_only_ssh_hosts = has_only_ssh_hosts and not fleet.aws_roles
    if state is not None and state.fleet.revision:
        is_default = state.fleet.declaration.protection.is_default
    else:
        is_default = has_only_ssh_hosts and not _runs_services(state)
    isolate = is_default if fleet.isolate is None else fleet.isolate
    private_network = fleet.private_network
    if private_network is None:
        has_network = state is not None and state.fleet.declaration.protection.private_network
        # A fleet that cannot have a tunnel may still isolate. One that has had a tunnel gets the
        # error below, and does not lose its encryption silently.
        private_network = isolate and (is_default or has_network or has_only_ssh_hosts)
    if private_network and not has_only_ssh_hosts:
        raise FormatError(
            f"{fleet.source} [fleet]",
            "has a private network, which Stead sets up only if every host is listed as USER@HOST",
            next="list the hosts in that form, or set private-network = false if you trust their "
            "network",
        )
    return Protection(is_default=is_default, isolate=isolate, private_network=private_network)


def _runs_services(state: RingState | None) -> bool:
    groups = state.facts.groups if state is not None else {}
    # An interrupted first apply may have started the tunnel.
    return any(group.members for name, group in groups.items() if name != NETWORK_GROUP)
