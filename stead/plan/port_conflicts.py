"""Find the services that would use the same port on one host.

A *verdict* is a host's report on one service group, with the ports that its package would use. A
*draft* is the spec and configuration that the host is asked to check. `state.fleet.declaration` is
the published fleet file, and `declaration` is the next one.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple

from hart.toml import loads
from stead.plan.placement import place_services
from stead.plan.ring_state import RingState
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.planning_messages import GroupDraft, GroupVerdict
from supervisor.fleet.release_settings import ADDRESS_KEYS
from supervisor.model.template_rendering.disclosure import parse_port


def build_removed_drafts(declaration: Declaration, state: RingState) -> dict[str, GroupDraft]:
    """Return the groups of the services that the file removes, in order to learn their ports."""
    groups = {name: state.get_declared_group(name) for name in state.fleet.declaration.services}
    return {
        group: GroupDraft(spec=facts.spec, config=facts.config or "")
        for name, group in groups.items()
        if name not in declaration.services and (facts := state.get_group(group)).spec
    }


def find_successors(
    declaration: Declaration, state: RingState, verdicts: Mapping[str, GroupVerdict]
) -> dict[str, tuple[str, ...]]:
    """Return, for each service, the services that can start only once it has stopped.

    They take over its data (`data-from`), or need one of its ports on a host that it leaves.
    """
    old = state.fleet.declaration
    old_hosts, new_hosts = place_services(old, state), place_services(declaration, state)
    groups = {name: str(item.parse().service_group) for name, item in declaration.services.items()}
    successors: dict[str, set[str]] = {}
    for name, data in declaration.data.items():
        if data.source and data.source not in declaration.services:
            successors.setdefault(data.source, set()).add(name)
    for name in old.services:
        leaving = old_hosts[name] - new_hosts.get(name, set())
        verdict = verdicts.get(groups.get(name, state.get_declared_group(name)))
        for other, group in groups.items():
            if (
                verdict
                and leaving & new_hosts[other]
                and find_port_conflicts(verdict, verdicts[group])
            ):
                successors.setdefault(name, set()).add(other)
    return {name: tuple(sorted(others)) for name, others in sorted(successors.items())}


def find_port_conflicts(first: GroupVerdict, second: GroupVerdict) -> set[int]:
    """Return the ports that two services would both use on one host."""
    if set(first.listening_members).intersection(second.listening_members):
        return set()  # They already serve side by side, perhaps with different protocols.
    one, other = find_listener(first), find_listener(second)
    are_apart = one.address and other.address and one.address != other.address
    return set() if are_apart else one.ports & other.ports


class Listener(NamedTuple):
    ports: set[int]
    address: str = ""  # It is empty if the service may listen on any address.
    key: str = ""  # The setting that has the address.


def find_listener(verdict: GroupVerdict) -> Listener:
    config = verdict.default_addresses | loads(verdict.config, thing="configuration")
    ports = set(verdict.ports)
    # The package could not be read, so the usual key stands in for its exported ports.
    if verdict.unchecked_reason and (port := parse_port(config.get("port"))):
        ports.add(port)
    # Only the first key counts, because `host` beside `listen` names another server.
    key = next((key for key in ADDRESS_KEYS if key in config), "")
    value = "127.0.0.1" if config.get(key) == "localhost" else str(config.get(key))
    with suppress(ValueError):
        if not (address := ip_address(value)).is_unspecified:
            return Listener(ports, str(address), key)
    return Listener(ports)
