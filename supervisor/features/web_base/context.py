"""The context of a browser request, used to send commands as the signed-in operator."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from aiohttp import web

from steadlib.errors import DeniedError, UnavailableError
from steadlib.messages import to_plain
from supervisor.api.commands.deploy_view import resolve_group
from supervisor.base.control.client import ignore
from supervisor.base.control.messages import GroupRequest, OperatorRole, Request
from supervisor.model.messages.remote import RemoteCall
from supervisor.ring.remote_commands.operators import OperatorToken
from supervisor.ring.remote_commands.signed_access import is_for_tokens

if TYPE_CHECKING:
    from supervisor.api.host import Host

PAGE_SIZE: Final = 100  # The number of rows per page.
HOSTS_TRIED: Final = 3  # The number of hosts to try in turn until one responds.
# How long a page waits for a host. Meanwhile it occupies one of the browser's six connections.
HOST_TIMEOUT_S: Final = 4.0
# Another host denies a new session until gossip has brought it, so a denied request is repeated.
SESSION_RETRIES: Final = 8
SESSION_RETRY_S: Final = 0.25


@dataclass(frozen=True, slots=True, kw_only=True)
class PageContext:
    """A browser request together with the session's operator and any submitted form."""

    host: Host
    request: web.BaseRequest
    token: str
    operator: OperatorToken
    form: Mapping[str, str]

    async def send[Reply](
        self, request: Request[Reply], *, on: str = "", call_id: str = ""
    ) -> Reply:
        """Send a request to this host or to the member `on`, with the operator's role."""
        return request.read_reply(await self.call(request, on=on, call_id=call_id))

    async def call[Reply](self, request: Request[Reply], *, on: str, call_id: str = "") -> object:
        """Send a request and return its unvalidated result, or a generator for a stream."""
        call = RemoteCall(
            token=self.token, on=on, id=call_id or secrets.token_hex(16), request=to_plain(request)
        )
        is_for_other_host = on not in ("", self.host.sys.member_id)
        for _ in range(SESSION_RETRIES if is_for_other_host else 0):
            with suppress(DeniedError):
                return await self.host.remote.dispatch(call, ignore)
            await asyncio.sleep(SESSION_RETRY_S)
        return await self.host.remote.dispatch(call, ignore)

    async def stream_reply(self, request: Request[None], *, on: str) -> AsyncGenerator[object]:
        """Yield the parts of a streamed reply.

        A remote host returns None instead of an empty stream.
        """
        stream = await self.call(request, on=on)
        if isinstance(stream, AsyncGenerator):
            async with aclosing(stream):
                async for part in stream:
                    yield part

    @property
    def is_refresh(self) -> bool:
        """Whether a page that is already open has sent the request."""
        return "HX-Request" in self.request.headers

    def query(self, name: str, default: str = "") -> str:
        return self.request.query.get(name, default).strip()

    def may_run(self, command: str) -> bool:
        """Return whether the operator may run a command, and so should see its button."""
        role = self.host.remote.roles.get(command, OperatorRole.ADMINISTER)
        needs_signature = self.host.records.is_locked and not is_for_tokens(command, role)
        return self.operator.role.includes(role) and not needs_signature

    def choose_host[Reply](self, request: Request[Reply]) -> str:
        """Return the ID of the member that should run a request that names no host."""
        host = self.host
        if isinstance(request, GroupRequest) and host.records.is_locked:
            # Without a signature, only the group's members may write to its rollout.
            group = resolve_group(host, request.group)
            if host.ring.prover.find_permit(str(group)) is None:
                members = (member.sys.member_id for member in host.census.reachable_members(group))
                return next(members, host.sys.member_id)
        return host.sys.member_id


@asynccontextmanager
async def limit_wait(hostname: str) -> AsyncIterator[None]:
    """Raise UnavailableError if the block's requests to a host take too long."""
    try:
        async with asyncio.timeout(HOST_TIMEOUT_S):
            yield
    except TimeoutError:
        raise UnavailableError(
            f"host {hostname}",
            f"did not respond within {HOST_TIMEOUT_S:g} s",
            next="stead ring members",
        ) from None


def build_cookie_name(authority: str) -> str:
    """Return the name of the session cookie for a `HOST[:PORT]` in the browser's address bar.

    Browsers send a cookie to every port of a host, where other rings or a depot may be listening.
    """
    port = parse_number(authority.rpartition(":")[2])
    return f"stead_operator_{port}" if port else "stead_operator"


def get_session(host: Host, request: web.BaseRequest) -> tuple[str, OperatorToken] | None:
    """Return the session cookie's token and its operator, or None if not signed in."""
    token = request.cookies.get(build_cookie_name(request.host), "")
    try:
        return token, host.remote.get_operator(token)
    except DeniedError:
        return None


def parse_number(text: str) -> int:
    """Parse a number from a URL, returning 0 if the text is not a number."""
    return int(text[:9]) if text.isascii() and text.isdecimal() else 0
