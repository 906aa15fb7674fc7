"""Invariants of a fleet that follows a declaration, checked against a record of all applies."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from unittest.mock import patch

from supervisor.fleet.core.apply_outcome import Kind
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.document import read_document
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.storage.spec_store import SpecDir
from tests.support.sim.fleet.checkers import CONVERGENCE_POLL_S, CONVERGENCE_S, Rule, ViolationError
from tests.support.sim.fleet.declarations import FATAL_INTERVAL_S, read_interval, read_state
from tests.support.sim.fleet.fleet import Fleet
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.service import Process


@dataclass(frozen=True, eq=False)
class Apply:
    """A published declaration, and the one that its author saw."""

    declaration: Declaration
    parent: Apply | None = None

    def iter_ancestry(self) -> Iterator[Apply]:
        yield self
        if self.parent is not None:
            yield from self.parent.iter_ancestry()

    def list_services(self, host: FleetHost) -> set[str]:
        pinned = self.declaration.hosts.get(host.name)
        roles = {*host.settings.roles, *(pinned.roles if pinned else ())}
        return {name for name, item in self.declaration.services.items() if roles & set(item.roles)}


class DeclarationChecker:
    """Checks that hosts run what their roles declare, and unload only what an operator removed."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._applies = {b"": Apply(Declaration())}
        # The revision that each host had when it first started each of its services.
        self._loaded_in: dict[tuple[str, str], Apply] = {}
        fleet.on_start.append(self._observe_start)

    def watch_unloads(self) -> AbstractContextManager[object]:
        """Check each unload when it is decided, because a conflict may end during the drain."""
        remove = SpecDir.remove

        def check_and_remove(specs: SpecDir, name: str) -> object:
            for host in self._fleet.hosts:
                if host.is_up and host.internals.specs is specs:
                    self._check_unload(host, name)
            return remove(specs, name)

        return patch.object(SpecDir, "remove", check_and_remove)

    def get_current(self, host: FleetHost) -> Apply:
        content = read_document(host.internals.records, FLEET_FILE).content
        if content.id not in self._applies:
            parent = self._applies[b"".join(content.ancestry[1:2])]
            self._applies[content.id] = Apply(content.declaration, parent)
        return self._applies[content.id]

    def _find_host(self, process: Process) -> FleetHost:
        return next(host for host in self._fleet.hosts if host.name == process.host)

    def _observe_start(self, process: Process) -> None:
        if (key := (process.host, process.service)) not in self._loaded_in:
            host = self._find_host(process)
            ancestry = self.get_current(host).iter_ancestry() if host.is_up else ()
            assigning = (item for item in ancestry if process.service in item.list_services(host))
            self._loaded_in[key] = next(assigning, self._applies[b""])

    def _check_unload(self, host: FleetHost, name: str) -> None:
        earlier = set(self._loaded_in.pop((host.name, name), self._applies[b""]).iter_ancestry())
        for item in set(self.get_current(host).iter_ancestry()) - earlier:
            if item.parent and name in item.parent.list_services(host) - item.list_services(host):
                return
        description = f"{host} unloads {name}, which no apply has removed from it"
        self._fleet.fail(ViolationError(Rule.NO_STALE_UNLOAD, description))

    def await_roles(self) -> None:
        deadline = self._fleet.now + CONVERGENCE_S
        while obstacle := next(self._iter_obstacles(), ""):
            if self._fleet.now > deadline:
                raise ViolationError(Rule.ROLES, obstacle)
            self._fleet.wait(CONVERGENCE_POLL_S)

    def _iter_obstacles(self) -> Iterator[str]:
        hosts = self._fleet.hosts
        if not all(host.is_up for host in hosts) or len(set(map(self.get_current, hosts))) > 1:
            yield "the hosts have different declarations"
        current = self.get_current(hosts[0])
        displaced = set(self._applies.values()) - set(current.iter_ancestry())
        state = read_state(hosts[0])
        reports = {member.name: member.services for member in state.hosts}
        undone = {finding.host for finding in state.findings if finding.kind is Kind.UNDONE}
        # A service that has moved to a lost host stays where it is.
        pinned = {role for item in current.declaration.hosts.values() for role in item.roles}
        stranded = set(current.declaration.list_services(pinned))
        stranded = stranded.difference(*map(current.list_services, hosts))
        for host in hosts:
            declared = current.list_services(host)
            for name in sorted({*declared, *host.internals.services} - stranded):
                status = reports.get(host.name, {}).get(name)
                if status is None or status.state == "pending" or not host.serves(name):
                    yield f"{host} has not settled {name}: {status}"
                elif name not in declared:
                    is_contested = any(name in item.list_services(host) for item in displaced)
                    is_kept = is_contested and status.state == "manual"
                    if not is_kept and name not in undone:
                        yield f"{host} still runs {name}: {status}"
                else:
                    wanted = current.declaration.services[name].parse().health_check_interval_s
                    actual = read_interval(host, name)
                    is_undone = f"{name}.default" in undone
                    if actual == FATAL_INTERVAL_S or (actual != wanted and not is_undone):
                        yield f"{host} runs {name} with {actual} instead of {wanted}: {status}"
