"""Decide whether a fleet closes its ports, and whether it encrypts the traffic between its hosts.

- `isolate` in `[fleet]` is the default of the services' own `isolate`, and also closes the depot.
- `private-network` sends the traffic between hosts through a tunnel. It follows `isolate`.
- Without `isolate`, a fleet is isolated if it has SSH hosts and no AWS roles, or has begun so.
- Isolation can cut clients off, so such a fleet needs the key if it already runs without it.
"""

from __future__ import annotations

from collections.abc import Iterator

from stead.files.fleet_file import FleetFile
from stead.missing_lines import MissingLine
from stead.plan.ring_state import RingState
from steadlib.errors import FormatError
from supervisor.fleet.core.declaration import Protection
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.proxy_sharing import list_proxy_hosts
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.reverse_proxy import WEB_SERVER


def choose_protection(fleet: FleetFile, state: RingState | None) -> Protection:
    """Return the protection that a file asks for. `state` is None if there is no ring yet."""
    has_only_ssh_hosts = _has_only_ssh_hosts(fleet)
    # `is_default` says that the fleet has been isolated by default from its first apply. That apply
    # decides it, and later ones keep it.
    if state is not None and state.fleet.revision:
        is_default = state.fleet.declaration.protection.is_default
    else:
        is_default = has_only_ssh_hosts and not _runs_services(fleet, state)
    isolate = fleet.isolate
    if isolate is None:
        isolate = (is_default or _is_on_ssh_hosts(fleet)) and not _runs_without_isolation(
            fleet, state
        )
    private_network = fleet.private_network
    if private_network is None:
        has_network = state is not None and state.fleet.declaration.protection.private_network
        # A fleet that cannot have a tunnel may still isolate. One that has had a tunnel gets the
        # error below, and does not lose its encryption silently.
        private_network = isolate and (is_default or has_network or has_only_ssh_hosts)
    if private_network:
        _require_logins(fleet)
    return Protection(is_default=is_default, isolate=isolate, private_network=private_network)


def _require_logins(fleet: FleetFile) -> None:
    if not _has_only_ssh_hosts(fleet):
        raise FormatError(
            f"{fleet.source} [fleet]",
            "has a private network, which Stead sets up only if every host is listed as USER@HOST",
            next="list the hosts in that form, or set private-network = false if you trust their "
            "network",
        )


def find_isolation_lines(fleet: FleetFile, state: RingState) -> Iterator[MissingLine]:
    """Yield a line if the default would close the ports of running services."""
    has_safe_default = state.fleet.declaration.protection.is_default or _is_on_ssh_hosts(fleet)
    if fleet.isolate is None and has_safe_default and _runs_without_isolation(fleet, state):
        yield MissingLine(
            table=fleet.name_table("fleet"),
            line="isolate = true",
            reason="the services are not isolated, so they can read each other's secrets, but "
            "isolation closes the ports of those without domains, binds or publish",
            alternative="isolate = false to keep them as they are",
        )


def _has_only_ssh_hosts(fleet: FleetFile) -> bool:
    return _is_on_ssh_hosts(fleet) and fleet.ssh_hosts == list(fleet.hosts)


def _is_on_ssh_hosts(fleet: FleetFile) -> bool:
    return bool(fleet.ssh_hosts) and not fleet.aws_roles


def _runs_without_isolation(fleet: FleetFile, state: RingState | None) -> bool:
    if state is None or not state.fleet.revision:
        return _runs_services(fleet, state)
    return not state.fleet.declaration.protection.isolate


def _runs_services(fleet: FleetFile, state: RingState | None) -> bool:
    """Return whether the ring runs a service that is, or may become, this owner's."""
    if state is None:
        return False
    running = {name.partition(".")[0] for name, item in state.facts.groups.items() if item.members}
    if fleet.owner != FLEET_FILE:
        return not running.isdisjoint(fleet.services)
    running -= state.list_foreign_services()
    running.discard(NETWORK_SERVICE)  # An interrupted first apply may have started the tunnel.
    if list_proxy_hosts(state.fleet.other_declarations):
        running.discard(WEB_SERVER)
    return bool(running)
