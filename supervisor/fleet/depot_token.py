"""Give the ring's members the token with which they download from the depot that Stead runs.

`stead apply` stores a read-only token on the depot's host, which publishes it in the ring. The
ring is encrypted, so every member gets the token, however it has joined, and nobody else does.
"""

from __future__ import annotations

from contextlib import suppress

from steadlib.errors import InputError
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.base.part import HostPart
from supervisor.fleet.core.depot_access import find_declared_depot_host
from supervisor.fleet.core.document import read_document
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.depot_token_file import locate_token, parse_token
from supervisor.fleet.messages import ShareDepotToken
from supervisor.model.groups.fact_view import DEPOT_TOKEN_FACT, read_host_fact


class DepotToken(HostPart):
    """The component that publishes this host's token, and finds the tokens of other hosts."""

    name = "depot token"

    def __init__(self, host: Host) -> None:
        self._host = host
        self._file = locate_token(host.root)

    def facts(self) -> dict[str, bytes]:
        with suppress(OSError):
            return {DEPOT_TOKEN_FACT: self._file.read_bytes()}
        return {}

    def find(self, url: str) -> str:
        """Return the token for a depot, or "" if no member has one."""
        if token := parse_token(self.facts().get(DEPOT_TOKEN_FACT, b""), url):
            return token  # This host runs the depot, and may not have published its token yet.
        host, declared_id = self._host, self._find_declared_member()
        # A replaced host may have had the same address, and so a token for the same URL.
        members = sorted(
            host.ring.members, key=lambda member: (member.health, member.id.hex() != declared_id)
        )
        for member in members:
            fact = read_host_fact(host.records, member.id, DEPOT_TOKEN_FACT)
            if fact is not None and fact.body and (token := parse_token(fact.body, url)):
                return token
        return ""

    def _find_declared_member(self) -> str:
        with suppress(InputError):
            declaration = read_document(self._host.records, FLEET_FILE).content.declaration
            if depot_host := declaration.hosts.get(find_declared_depot_host(declaration)):
                return depot_host.member_id
        return ""


@handler()
async def share_depot_token(host: Host, request: ShareDepotToken, _: ProgressCallback) -> None:
    host.sync.publish()
