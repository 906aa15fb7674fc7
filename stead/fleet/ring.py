"""Send requests to a fleet's ring, and read its state."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import click

from stead.fleet.ring_state import RingState
from stead.hosts.operations import ChooseAuthority
from steadlib.cli.invocation import get_remote_host
from steadlib.errors import ErrorCode, SteadError
from steadlib.version_check import build_too_old_error
from supervisor.base.control.messages import Request
from supervisor.cli import options
from supervisor.features.fleet.core.document import UNVERSIONED_FORMAT
from supervisor.features.fleet.messages import GetFleet
from supervisor.features.fleet.planning_messages import InspectRing
from supervisor.ring.remote_commands.client import URL_VARIABLE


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
