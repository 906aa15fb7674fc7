"""Give the ring's members the token with which they download from the depot that Stead runs.

`stead apply` stores a read-only token on the depot's host, which publishes it as a fact. The ring
is encrypted, so every member gets the token, however it has joined, and nobody else does.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from depot.address import parse_server
from hart.root import Root
from steadlib.errors import InputError
from steadlib.files import write_atomic
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.base.part import HostPart
from supervisor.features.fleet.core.depot_access import find_declared_depot_host
from supervisor.features.fleet.core.document import read_document
from supervisor.features.fleet.messages import ShareDepotToken
from supervisor.model.groups.fact_view import DEPOT_TOKEN_FACT, read_host_fact

TOKEN_FILE: Final = "depot-token"  # noqa: S105  Like the fact, it has the URL and the token.


def locate_token(root: Root) -> Path:
    return root.sup / TOKEN_FILE


def store_token(root: Root, url: str, token: str) -> None:
    write_atomic(locate_token(root), f"{url} {token}".encode(), mode=0o600)


def parse_token(text: bytes, url: str) -> str:
    """Return the token if it is for this depot, and otherwise "". No other depot may receive it."""
    own_url, _, token = text.decode(errors="replace").partition(" ")
    return token if parse_server(own_url) == parse_server(url) else ""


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
            declaration = read_document(self._host.records).content.declaration
            if depot_host := declaration.hosts.get(find_declared_depot_host(declaration)):
                return depot_host.member_id
        return ""


@handler()
async def share_depot_token(host: Host, request: ShareDepotToken, _: ProgressCallback) -> None:
    host.sync.publish()
