"""Resolve the hosts that `run_on` names, and refuse a name that no host of the service has.

A host compares `run_on` only with its present name and its member ID. The file may also use the
host's key in [hosts], with or without `USER@`, which becomes the member ID.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping

from stead.files.fleet_file import FleetFile
from stead.hosts.login import Login
from stead.plan.placement import Layout, place_services
from stead.plan.ring_state import RingState
from steadlib.errors import ConfigError
from steadlib.listing import summarize_names
from steadlib.spelling import did_you_mean


class ProcessHosts:
    """The names of each service's hosts.

    `hostnames` has the names of the hosts that are yet to be set up, by their keys in [hosts].
    """

    def __init__(self, layout: Layout, state: RingState, hostnames: Mapping[str, str]) -> None:
        self._state, self._hostnames = state, hostnames
        self._hosts = place_services(layout, state)
        self._keys = {host.member_id or key: key for key, host in layout.hosts.items()}

    def resolve[Fleet: FleetFile](self, fleet: Fleet, *, is_rollback: bool) -> Fleet:
        """Return the file with names that the hosts recognize.

        If the hosts that a rollback names are gone, their process stays where it runs now.
        """
        specs = {}
        for name, service in fleet.services.items():
            if not service.spec.placement:
                continue
            known, placement = self._list_names(name), {}
            declared = self._state.fleet.declaration.services.get(name)
            present = declared.parse().placement if declared is not None else {}
            for process, stated in service.spec.placement.items():
                if not (is_rollback and stated and known.keys().isdisjoint(stated)):
                    placement[process] = tuple(known.get(host, host) for host in stated)
                elif process in present:
                    placement[process] = present[process]
            specs[name] = dataclasses.replace(service.spec, placement=placement)
        return fleet.with_specs(specs)

    def find_unknown(self, fleet: FleetFile) -> Iterator[ConfigError]:
        for name, service in fleet.services.items():
            if not service.spec.placement or not self._are_all_named(fleet, name):
                continue
            known = self._list_names(name)
            keys = sorted(self._keys.get(host) or self._name(host) for host in self._hosts[name])
            advice = f"use any of {summarize_names(keys)}" if keys else "remove run_on"
            for process, stated in service.spec.placement.items():
                for host in sorted(set(stated) - known.keys()):
                    yield ConfigError(
                        f"{fleet.source} [service.{name}]",
                        f"run_on names {host} for {process}, but the service has no such host"
                        + did_you_mean(host, known),
                        next=advice,
                    )

    def _are_all_named(self, fleet: FleetFile, service: str) -> bool:
        """Return whether a service has hosts, or will get instances, and their names are known."""
        hosts = self._hosts[service]
        has_instances = not fleet.aws_roles.keys().isdisjoint(fleet.services[service].roles)
        return bool(hosts or has_instances) and all(map(self._name, hosts))

    def _name(self, host: str) -> str:
        """Return a host's name in the ring, or "" for an SSH host that has not been reached."""
        if host in self._state.members:
            return self._state.members[host].name
        key = self._keys[host]
        return self._hostnames.get(key, "") if "@" in key else key

    def _list_names(self, service: str) -> dict[str, str]:
        """Map each name of a service's hosts to the one that the host itself compares."""
        aliases: dict[str, str] = {}
        own_names: dict[str, str] = {}
        for host in sorted(self._hosts[service]):
            own_names |= {name: name for name in (host, self._name(host)) if name}
            if key := self._keys.get(host):
                aliases[key] = aliases[Login.parse(key).host if "@" in key else key] = host
        return aliases | own_names
