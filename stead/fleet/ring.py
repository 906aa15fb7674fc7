"""Send requests to a fleet's ring, and read the state with which a fleet file is compared.

The state has the published declaration with the hosts' reports (`fleet`), and the responding host's
description of the groups and their secrets (`facts`). A *role key* is a key pair that all AWS
instances of one role share. It can be a reader of secrets, and has an ID like a member.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import click
from msgspec import Struct

from stead.hosts.operations import ChooseAuthority
from steadlib.cli.invocation import get_remote_host
from steadlib.errors import ErrorCode, SteadError
from steadlib.version_check import build_too_old_error
from supervisor.base.control.messages import Request
from supervisor.cli import options
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.document import UNVERSIONED_FORMAT
from supervisor.fleet.messages import FleetHost, FleetState, GetFleet
from supervisor.fleet.planning_messages import GroupFacts, InspectRing, RingFacts
from supervisor.ring.remote_commands.client import URL_VARIABLE


class RingState(Struct, frozen=True):
    fleet: FleetState
    facts: RingFacts
    members: dict[str, FleetHost]  # By member ID.

    @classmethod
    def build(cls, facts: RingFacts, fleet: FleetState) -> RingState:
        return cls(fleet, facts, {host.member_id: host for host in fleet.hosts if host.member_id})

    @classmethod
    def build_empty(cls, ring: str) -> RingState:
        fleet = FleetState(ring=ring, revision=0, declaration=Declaration(), history=[], hosts=[])
        return cls(fleet, RingFacts(member_id="", now=0, is_locked=False, groups={}), {})

    def get_group(self, group: object) -> GroupFacts:
        return self.facts.groups.get(str(group), GroupFacts())

    def get_declared_group(self, name: str) -> str:
        """Return a service's group in the ring's declaration, or "" if the service is new."""
        service = self.fleet.declaration.services.get(name)
        return str(service.parse().service_group) if service else ""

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


@contextmanager
def addressing(host: str) -> Iterator[None]:
    """Send requests as if the command had `--on HOST`."""
    parameters = click.get_current_context().find_root().params
    previous, parameters["on"] = parameters.get("on"), host
    try:
        yield
    finally:
        parameters["on"] = previous


class Ring:
    """A ring that is reached through `--on`, STEAD_SUP_URL or the local supervisor."""

    def __init__(self, root: str | None) -> None:
        self.root = root
        self.remote_host = get_remote_host() or ("" if root else os.environ.get(URL_VARIABLE, ""))
        self.member_id = ""  # The host that responds to `send`, once the state has been fetched.

    def send[Reply](self, request: Request[Reply], *, shown: bool = True) -> Reply:
        with addressing(self.remote_host):
            return options.send(self.root, request, shown=shown)

    def send_to[Reply](self, member_id: str, request: Request[Reply]) -> Reply:
        """Send a request to a particular host."""
        if member_id == self.member_id:
            return self.send(request)
        with addressing(member_id):
            return options.send(self.root, request)

    def choose_authority(self, member_id: str, choice: ChooseAuthority) -> None:
        """Create the account of a certificate authority, and have a particular host store it."""
        from stead.hosts.certificates import build_authority_request  # This import is slow.

        with addressing(self.remote_host):
            request = build_authority_request(self.root, choice)
        self.send_to(member_id, request)

    def has_socket_of(self, member_id: str) -> bool:
        """Return whether `send_to` uses that host's control socket instead of a token."""
        return member_id == self.member_id and not self.remote_host

    def fetch_state(self, aws_roles: Iterable[str] = ()) -> RingState:
        try:
            facts = self.send(InspectRing(roles=tuple(aws_roles)))
        except SteadError as error:
            if error.error_code != ErrorCode.UNKNOWN_COMMAND:
                raise
            raise build_too_old_error("the supervisor") from None
        if (fleet := self.send(GetFleet())).format < UNVERSIONED_FORMAT:
            raise build_too_old_error("the supervisor")
        self.member_id = facts.member_id
        return RingState.build(facts, fleet)
