"""Sign operators in to and out of the web interface.

Signing in exchanges an operator token for a separate session token (see
ring/remote_commands/operators.py), so the browser never stores the original. The session token is
kept in an HttpOnly cookie and is valid on every host of the ring.

A session ends after OPERATOR_SESSION_S seconds, when the original token expires or is revoked, or
when the operator signs out. A host of a locked ring cannot create sessions, so the cookie holds the
token itself there.
"""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING, Final

from aiohttp import web

from steadlib.errors import SteadError
from steadlib.web.cookie import put_cookie, remove_cookie
from supervisor.api.commands.rings.sup_token import update_tokens
from supervisor.base import clock
from supervisor.features.web_base.context import build_cookie_name
from supervisor.ring.remote_commands import operators
from supervisor.ring.remote_commands.operators import TOKEN_FORMAT, Operators

if TYPE_CHECKING:
    from supervisor.api.host import Host

# The lifetime of a browser session, which covers a working day.
OPERATOR_SESSION_S: Final = 12 * 3600


async def begin(host: Host, token: str) -> str:
    """Create a session and return its secret, or raise DeniedError for an unknown token."""
    public_id, _ = host.remote.authenticate(token)
    if host.records.is_locked:
        return token
    secret, parsed_token = TOKEN_FORMAT.new(secrets.token_bytes)

    def with_session(tokens: Operators) -> Operators:
        session_token = operators.create_session(
            tokens, public_id, parsed_token.digest, clock.wall(), OPERATOR_SESSION_S
        )
        return operators.add(tokens, parsed_token, session_token, clock.wall())

    await update_tokens(host, with_session)
    return secret


async def end(host: Host, token: str) -> None:
    """Revoke a session, but not the token that was used to create it."""
    public_id, operator = host.remote.authenticate(token)
    # Only a session refers to the token that created it.
    if operator.parent_id and not host.records.is_locked:
        await update_tokens(host, lambda tokens: operators.revoke(tokens, public_id))


def set_cookie(request: web.BaseRequest, response: web.StreamResponse, secret: str) -> None:
    name = build_cookie_name(request.host)
    put_cookie(request, response, name, secret, max_age_s=OPERATOR_SESSION_S)


def clear_cookie(request: web.BaseRequest, response: web.StreamResponse) -> None:
    remove_cookie(response, build_cookie_name(request.host))


def describe_denial(error: SteadError) -> str:
    return f"{error.thing} {error.cause}"
