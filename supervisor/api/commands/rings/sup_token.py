"""Handle `stead sup token create`, `list` and `revoke` (see ring/remote_commands/operators.py).

An operator token authorizes remote commands and sign-ins to the web interface. The general rules in
table.py apply.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable
from typing import Final

from msgspec import structs

from steadlib.errors import FormatError, LimitError
from steadlib.limits import OPERATOR_TOKEN_MAX_S
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.rings.revocation import (
    record_revocation,
    wait_for_confirmations,
    was_revoked,
)
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.messages import OperatorRole
from supervisor.gossip.records.records import NO_REVISION
from supervisor.model.messages.access import (
    CreateOperatorToken,
    ListOperatorTokens,
    OperatorTokenCreated,
    OperatorTokenRevoked,
    OperatorTokenRow,
    RevokeOperatorToken,
)
from supervisor.ring.keyfiles import get_access_epoch
from supervisor.ring.lock.sessions import get_signer_id
from supervisor.ring.remote_commands import operators
from supervisor.ring.remote_commands.operators import (
    DOCUMENT,
    TOKEN_FORMAT,
    Operators,
    OperatorToken,
)
from supervisor.ring.write_retry import retry_on_stale_write

OPERATOR_NAME_PATTERN: Final = re.compile(r"[\w.@+-]{1,64}")  # An example is `alice@example.com`.


@handler()
async def create(
    host: Host, request: CreateOperatorToken, _: ProgressCallback
) -> OperatorTokenCreated:
    """Create an operator token. This response is the only place where the token appears."""
    name = request.name
    role = request.role
    lifetime_s = request.lifetime_s
    if not OPERATOR_NAME_PATTERN.fullmatch(name):
        raise FormatError(
            f"name {name[:64]!r}", "must be 1 to 64 letters, digits or the characters _ . @ + -"
        )
    if role not in set(OperatorRole):
        raise FormatError(f"role {role[:40]!r}", "does not exist", next=", ".join(OperatorRole))
    if not 1 <= lifetime_s <= OPERATOR_TOKEN_MAX_S:
        raise LimitError(
            "--expires", f"must be between 1 second and {OPERATOR_TOKEN_MAX_S / 86_400:g} days"
        )
    token_text, parsed_token = TOKEN_FORMAT.new(secrets.token_bytes)
    token = OperatorToken(
        name=name,
        role=OperatorRole(role),
        digest=parsed_token.digest,
        expires_at=round(clock.wall() + lifetime_s),
        epoch=get_access_epoch(host.records),
        issuer=get_signer_id(),
    )
    await update_tokens(
        host, lambda tokens: operators.add(tokens, parsed_token, token, clock.wall())
    )
    return OperatorTokenCreated(
        token_text, **structs.asdict(build_row(parsed_token.public_id, token))
    )


@handler()
async def show(
    host: Host, request: ListOperatorTokens, _: ProgressCallback
) -> list[OperatorTokenRow]:
    """List operator tokens and browser sessions without their secrets."""
    entries = sorted(get_tokens(host).items(), key=lambda item: (item[1].name, item[1].expires_at))
    return [build_row(public_id, token) for public_id, token in entries]


def build_row(public_id: str, token: OperatorToken) -> OperatorTokenRow:
    state = "expired" if clock.wall() >= token.expires_at else "valid"
    kind = (
        "session" if token.parent_id else "token"
    )  # Only a session is created from another token.
    return OperatorTokenRow(
        id=public_id,
        name=token.name,
        role=str(token.role),
        kind=kind,
        state=state,
        expires=clock.format_timestamp(token.expires_at),
    )


@handler()
async def revoke(
    host: Host, request: RevokeOperatorToken, say: ProgressCallback
) -> OperatorTokenRevoked:
    """Revoke a token and all sessions that were created with it.

    A repeated request only waits for the confirmations again.
    """
    # The result is None unless the user gave the entire token instead of its ID.
    parsed_token = TOKEN_FORMAT.present(request.id)
    public_id = parsed_token.public_id if parsed_token is not None else request.id
    if public_id not in get_tokens(host) and was_revoked(host, DOCUMENT, public_id):
        return OperatorTokenRevoked(
            id=public_id, name="", sessions=0, unconfirmed=await wait_for_confirmations(host, say)
        )
    before, after = await update_tokens(host, lambda tokens: operators.revoke(tokens, public_id))
    await record_revocation(host, DOCUMENT, [public_id])
    return OperatorTokenRevoked(
        id=public_id,
        name=before[public_id].name,
        sessions=len(before) - len(after) - 1,  # One of the removed entries is the token itself.
        unconfirmed=await wait_for_confirmations(host, say),
    )


def get_tokens(host: Host) -> Operators:
    return host.remote.get_trusted_tokens()


@retry_on_stale_write
async def update_tokens(
    host: Host, edit: Callable[[Operators], Operators]
) -> tuple[Operators, Operators]:
    """Edit the ring's operator tokens and return them as they were before and after."""
    before = get_tokens(host)
    record = host.records.get(DOCUMENT)
    after = edit(before)
    await host.ring.put(
        DOCUMENT,
        operators.encode_tokens(after),
        expect=NO_REVISION if record is None else record.version.major,
    )
    return before, after
