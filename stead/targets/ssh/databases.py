"""Find the database that a fleet's service binds, its host, and the services that use it.

A bind's name, such as `postgresql`, is the *kind* of its server. An *entry* names a host in
[hosts], and the *contact* is the host that receives the requests for the whole ring.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import BinaryIO

from hart.runtime.database_url import get_server_kind
from hart.runtime.server_login import read_declared_login
from stead.hosts.database import importing
from stead.hosts.database.access import URL_SCHEMES, Database
from stead.hosts.database.operations import BoundDatabase
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.pause import Application, Instance
from stead.hosts.running_jobs import Scope
from stead.targets.ssh.connections import Connections
from steadlib.errors import NotFoundError, UnavailableError, UsageError
from steadlib.spelling import did_you_mean
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.messages import GetFleet
from supervisor.model.messages.config_view import ShowConfig
from supervisor.model.messages.lease import GetElection
from supervisor.model.spec.spec import Topology


def list_servers(declaration: Declaration, service: str, kinds: Sequence[str]) -> dict[str, str]:
    """Return the groups of the database servers that a service binds, in the order of `kinds`."""
    binds = declaration.services[service].parse().binds
    groups = {get_server_kind(bind.name): bind.group for bind in binds}
    return {kind: groups[kind] for kind in kinds if kind in groups}


def choose_bind(
    declaration: Declaration, service: str | None, kind: str | None
) -> tuple[str, str, str]:
    """Return the service, and the kind and the group of its server."""
    kinds = [kind] if kind else list(URL_SCHEMES)
    if service is not None and service not in declaration.services:
        raise NotFoundError(
            f"service {service}",
            f"is not in the fleet{did_you_mean(service, declaration.services)}",
            next=f"name one of {', '.join(declaration.services)}",
        )
    candidates = [service] if service else declaration.services
    clients = [name for name in candidates if list_servers(declaration, name, kinds)]
    if not clients:
        raise NotFoundError(
            f"service {service}" if service else "the fleet",
            f"has no bind named {' or '.join(kinds)}",
            next="name the application, not its server; see docs/reference/databases.md",
        )
    if len(clients) > 1:
        cause = f"needs one of the services that have a database: {', '.join(clients)}"
        raise UsageError("this command", cause, next=f"add --service {clients[0]}")
    return clients[0], *next(iter(list_servers(declaration, clients[0], kinds).items()))


class FleetDatabases:
    """The databases of the ring's declaration. The file may have been edited since."""

    def __init__(self, connections: Connections) -> None:
        connections.choose_contact(connections.entries)
        self._connections = connections
        self._contact = connections.open_contact()
        self._state = self._contact.send(GetFleet(owner=connections.fleet.owner))
        self._declaration = self._state.declaration
        self._hosts = connections.identify_hosts(self._state)

    def locate(self, service: str | None, kind: str | None) -> Database:
        service, kind, group = choose_bind(self._declaration, service, kind)
        host = self._find_server_host(group)
        return Database(host, service, kind, self._read_names(service, kind, group))

    def import_dump(
        self, database: Database, file: BinaryIO, shell_command: str, *, wait_s: float, yes: bool
    ) -> str:
        """Replace a database after confirmation, and return the name of the former one."""
        importing.require_postgresql(database, shell_command)
        users = self.list_users(database)
        importing.confirm_import(database, ", ".join(users), yes=yes)
        self.lock("database import")
        database = self.locate(database.service, database.kind)  # The leader may have changed.
        return importing.replace_database(database, self.select_application(users, wait_s), file)

    def lock(self, command: str) -> None:
        """Keep other commands from changing the fleet until this one exits."""
        reachable = self._list_entries()
        self._connections.try_each(self._connections.open_member, reachable)
        usable = [entry for entry in reachable if entry in self._connections.usable]
        self._connections.acquire_both_mutexes(usable, command)

    def list_users(self, database: Database) -> list[str]:
        """Return the services that use a database, such as an application and its worker."""
        kind, group = database.kind, database.bound.group
        return [
            name
            for name in self._declaration.services
            if list_servers(self._declaration, name, [kind]).get(kind) == group
            and self._read_names(name, kind, group).database == database.bound.database
        ]

    def select_application(self, services: Sequence[str], job_wait_s: float) -> Application:
        """Return all instances of the services, or raise an error if one cannot be stopped."""
        instances: list[Instance] = []
        for member in self._state.hosts:
            if names := [name for name in services if name in member.services]:
                host = self._open_host(member.member_id)
                host.refresh_services()
                instances += [Instance(host, name) for name in names if name in host.services]
        # Their running jobs must finish first.
        job_scope = Scope({instance.host: services for instance in instances}, job_wait_s)
        resume = " && ".join(f"stead --on all svc start {name}" for name in services)
        if self._declaration.owner != FLEET_FILE:  # A project's commands address one host each.
            starts = (
                f"stead --on {item.host.label} svc start {item.service}" for item in instances
            )
            resume = " && ".join(starts)
        return Application(", ".join(services), instances, job_scope, resume)

    def _find_server_host(self, group: str) -> HostConnection:
        """Return the group's leader, or else a member that serves."""
        server, declared = group.partition(".")[0], self._declaration.find_service(group)
        if declared is None:
            cause = "is not a service of this fleet"
            raise NotFoundError(group, cause, next="run the command beside the file that has it")
        if declared.parse().topology is Topology.LEADER:
            election = self._contact.send(GetElection(group=group))
            if not election.leader_id:
                cause = f"has no leader: {election.no_leader_reason}"
                raise UnavailableError(group, cause, next=f"stead lease status {group}")
            hosts = [self._open_host(election.leader_id)]
        else:
            hosts = self._open_service_hosts(server)
        map_concurrently(hosts, HostConnection.refresh_services)
        for host in hosts:
            if (row := host.services.get(server)) and row.ready:
                return host
        raise UnavailableError(group, "is not ready on any SSH host", next="stead status")

    def _read_names(self, service: str, kind: str, group: str) -> BoundDatabase:
        """Read a service's user and database. Only its own hosts know its package's defaults."""
        target = str(self._declaration.services[service].parse().service_group)
        config: dict[str, object] = {}
        for host in [*self._open_service_hosts(service), self._contact]:
            with suppress(NotFoundError):  # The service is not loaded, and has no configuration.
                config = host.send(ShowConfig(target=target, reveal=True)).config
                break
        login = read_declared_login(kind, config)
        return BoundDatabase(group=group, user=login.user, database=login.database)

    def _open_host(self, member_id: str) -> HostConnection:
        return self._connections.open_member(self._connections.find_entry(member_id))

    def _open_service_hosts(self, service: str) -> list[HostConnection]:
        connections, declaration = self._connections, self._declaration
        entries = [
            entry
            for entry in self._list_entries()
            if service in declaration.list_services(self._hosts[entry].roles)
        ]
        connections.try_each(connections.open_member, entries)
        return [connections.open_member(entry) for entry in entries if entry in connections.usable]

    def _list_entries(self) -> list[str]:
        """Return the SSH hosts that the ring reaches."""
        reachable = {member.member_id for member in self._state.hosts if member.is_reachable}
        return [
            entry
            for entry, declared in self._hosts.items()
            if entry in self._connections.usable and declared.member_id in reachable
        ]
