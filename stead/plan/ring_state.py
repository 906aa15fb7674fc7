"""The state of a fleet's ring, with which a fleet file is compared.

The state has the published declaration with the hosts' reports (`fleet`), and the responding host's
description of the groups and their secrets (`facts`). A *role key* is a key pair that all AWS
instances of one role share. It can be a reader of secrets, and has an ID like a member.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from stead.files.backup_and_data_settings import name_backups
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.messages import FleetHost, FleetState
from supervisor.fleet.planning_messages import GroupFacts, RingFacts


class RingState(Struct, frozen=True):
    fleet: FleetState
    facts: RingFacts
    members: dict[str, FleetHost]  # By member ID.

    @classmethod
    def build(cls, facts: RingFacts, fleet: FleetState) -> RingState:
        return cls(fleet, facts, {host.member_id: host for host in fleet.hosts if host.member_id})

    @classmethod
    def build_empty(cls, ring: str, owner: str = FLEET_FILE) -> RingState:
        declaration = Declaration(owner=owner)
        fleet = FleetState(ring=ring, revision=0, declaration=declaration, history=[], hosts=[])
        return cls(fleet, RingFacts(member_id="", now=0, is_locked=False, groups={}), {})

    def get_group(self, group: object) -> GroupFacts:
        return self.facts.groups.get(str(group), GroupFacts())

    def get_declared_group(self, name: str) -> str:
        """Return a service's group in the ring's declaration, or "" if the service is new."""
        service = self.fleet.declaration.services.get(name)
        return str(service.parse().service_group) if service else ""

    @property
    def owner(self) -> str:
        return self.fleet.declaration.owner

    @property
    def backup_name(self) -> str:
        return name_backups(self.fleet.ring, self.owner)

    def list_foreign_services(self) -> set[str]:
        """Return the services of the ring's other owners."""
        return {item.service for item in self.fleet.claims if item.owner not in (None, self.owner)}

    def list_foreign_hosts(self) -> set[str]:
        """Return the IDs of the hosts that the ring's other owners list."""
        return set[str]().union(*(item.list_member_ids() for item in self.fleet.other_declarations))

    def is_reachable(self, member_id: str) -> bool:
        return member_id in self.members and self.members[member_id].is_reachable

    def list_reachable(self) -> set[str]:
        return set(filter(self.is_reachable, self.members))

    def list_role_keys(self, roles: Iterable[str]) -> set[str]:
        """Return the IDs under which the keys of these roles are readers."""
        return {key.id for key in map(self.facts.role_keys.get, roles) if key}

    def list_instances(self, roles: Iterable[str]) -> set[str]:
        """Return the members that have proved that they have the key of one of these roles."""
        keys = filter(None, map(self.facts.role_keys.get, roles))
        return {member for key in keys for member in key.members if member in self.members}

    def to_recipients(self, reader_ids: Iterable[str]) -> list[str]:
        """Return readers as a request names them: members by ID, and the others by public key."""
        keys = {key.id: key.public_key for key in self.facts.role_keys.values()}
        return sorted(
            reader
            if reader in self.members
            else keys.get(reader) or self.facts.reader_keys.get(reader, reader)
            for reader in reader_ids
        )

    def name_members(self, member_ids: Iterable[str]) -> tuple[str, ...]:
        roles = {key.id: f"role {role}" for role, key in self.facts.role_keys.items()}
        return tuple(
            sorted(
                self.members[id_].name if id_ in self.members else roles.get(id_, id_[:8])
                for id_ in member_ids
            )
        )
