"""Send requests to a fleet's ring, and read its state."""

from __future__ import annotations

import os
from collections.abc import Iterable

from msgspec.structs import replace

from stead.hosts.operations import ChooseAuthority
from stead.plan.ring_state import RingState
from steadlib.cli.invocation import Client
from steadlib.errors import ErrorCode, SteadError
from steadlib.version_check import build_too_old_error
from supervisor.base.control.client import PartCallback
from supervisor.base.control.messages import Request
from supervisor.client import sending
from supervisor.fleet.core.document import UNVERSIONED_FORMAT
from supervisor.fleet.core.owners import FLEET_FILE, build_taken_over_error
from supervisor.fleet.messages import GetFleet, OwnerRequest, build_format_error
from supervisor.fleet.planning_messages import InspectRing
from supervisor.ring.remote_commands.client import URL_VARIABLE


class Ring:
    """One owner's part of a ring, with the client for one of its supervisors."""

    def __init__(self, client: Client, owner: str = FLEET_FILE) -> None:
        self.client, self.owner = client, owner
        self.member_id = ""  # The host that responds to `send`, once the state has been fetched.

    @classmethod
    def choose(cls, root: str | None, owner: str = FLEET_FILE) -> Ring:
        """Return the ring that the running command's fleet, options or variables select."""
        client, url = sending.choose_client(root), os.environ.get(URL_VARIABLE, "")
        return cls(client.on(url) if url and not (client.host or root) else client, owner)

    def send[Reply](self, request: Request[Reply], *, shown: bool = True) -> Reply:
        if isinstance(request, OwnerRequest):
            request = replace(request, owner=self.owner)
        return sending.send_through(self.client, request, shown=shown)

    def on(self, member_id: str) -> Ring:
        """Return the ring with a particular host as the one that responds."""
        return self if member_id == self.member_id else Ring(self.client.on(member_id), self.owner)

    def send_to[Reply](self, member_id: str, request: Request[Reply]) -> Reply:
        """Send a request to a particular host."""
        return self.on(member_id).send(request)

    def send_to_each[Reply](
        self, member_ids: Iterable[str], request: Request[Reply]
    ) -> list[Reply]:
        return [self.send_to(member_id, request) for member_id in member_ids]

    def stream_from(self, member_id: str, request: Request[None], on_part: PartCallback) -> None:
        """Send a request to a particular host, and pass each part of its reply to `on_part`."""
        client = self.client if member_id == self.member_id else self.client.on(member_id)
        sending.send_through(client, request, part=on_part)

    def choose_certificate_authority(self, member_id: str, choice: ChooseAuthority) -> None:
        """Create the account of a certificate authority, and have a particular host store it."""
        from stead.hosts.certificates import build_authority_request  # This import is slow.

        self.send_to(member_id, build_authority_request(self.send, choice))

    def has_socket_of(self, member_id: str) -> bool:
        """Return whether `send_to` uses that host's control socket instead of a token."""
        return member_id == self.member_id and not self.client.host

    def fetch_state(self, aws_roles: Iterable[str] = ()) -> RingState:
        try:
            facts = self.send(InspectRing(roles=tuple(aws_roles)))
        except SteadError as error:
            if error.error_code != ErrorCode.UNKNOWN_COMMAND:
                raise
            raise build_too_old_error("the supervisor") from None
        if (fleet := self.send(GetFleet())).format < UNVERSIONED_FORMAT:
            raise build_too_old_error("the supervisor")
        if fleet.declaration.owner != self.owner:  # It knows only the fleet file.
            raise build_format_error("the supervisor")
        if any(self.owner in item.former_projects for item in fleet.other_declarations):
            raise build_taken_over_error(self.owner)
        self.member_id = facts.member_id
        return RingState.build(facts, fleet)
