"""Handle `stead ring token create`, `list` and `revoke` (see ring/admission/core/tokens.py).

A join token lets a new host enter the ring and receive its key. The *join document* lists the
tokens, and holds the seed from which the ring's fingerprint is derived. It also lists the cloud
identity documents that hosts have used, as specially marked tokens.

The general rules in table.py apply.
"""

from __future__ import annotations

import secrets
from typing import Final

from steadlib.errors import ConflictError, LimitError, NotFoundError
from steadlib.limits import DEPARTURE_REASON_MAX, JOIN_TOKEN_MAX_S
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.rings.revocation import (
    record_revocation,
    wait_for_confirmations,
    was_revoked,
)
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.gossip.records.records import NO_REVISION
from supervisor.model.messages.access import (
    CreateJoinToken,
    JoinTokenCreated,
    JoinTokenList,
    JoinTokenRow,
    JoinTokensRevoked,
    ListJoinTokens,
    RevokeJoinTokens,
)
from supervisor.ring.admission.admission import read_join_document
from supervisor.ring.admission.core import rules, tokens
from supervisor.ring.admission.core.handshake import fingerprint
from supervisor.ring.admission.core.tokens import DOCUMENT, JoinDocument, JoinToken, TokenEntry
from supervisor.ring.keyfiles import get_access_epoch, is_being_replaced_manually
from supervisor.ring.lock.sessions import get_signer_id
from supervisor.ring.write_retry import retry_on_stale_write

TOKEN_SECRET_BYTES: Final = 16
SEED_BYTES: Final = 32


@handler()
async def create(host: Host, request: CreateJoinToken, say: ProgressCallback) -> JoinTokenCreated:
    """Create a join token. This response is the only place where the token appears."""
    lifetime_s = request.lifetime_s
    note = request.note
    max_uses = request.uses
    if not 1 <= lifetime_s <= JOIN_TOKEN_MAX_S:
        raise LimitError(
            "--for", f"must be between 1 second and {JOIN_TOKEN_MAX_S / 86_400:g} days"
        )
    if len(note) > DEPARTURE_REASON_MAX:
        raise LimitError("--note", f"is longer than {DEPARTURE_REASON_MAX} characters")
    expires_at = round(clock.wall() + lifetime_s)

    @retry_on_stale_write
    async def write() -> JoinToken:
        document = get_join_document(host)
        new_token = JoinToken(
            host.ring.name,
            fingerprint(document.signing_key.public_key),
            secrets.token_bytes(TOKEN_SECRET_BYTES),
        )
        await store_join_document(
            host,
            tokens.add_token(
                document,
                new_token.signing_key.id,
                TokenEntry(
                    expires_at,
                    max_uses,
                    note=note,
                    epoch=get_access_epoch(host.records),
                    issuer=get_signer_id(),
                ),
                clock.wall(),
            ),
        )
        return new_token

    token = await write()
    if is_being_replaced_manually(host.ring.keyring, host.records):
        say(
            "a manual ring key rotation is in progress; new hosts cannot join until you run `stead "
            "ring key remove OLD`"
        )
    return JoinTokenCreated(
        token=token.text(),
        id=tokens.abbreviate_id(token.signing_key.id),
        ring=token.ring,
        expires=clock.format_timestamp(expires_at),
        uses=max_uses,
    )


@handler()
async def show(host: Host, request: ListJoinTokens, _: ProgressCallback) -> JoinTokenList:
    """List the join tokens without their secrets."""
    document = read_join_document(host.ring)
    now = clock.wall()
    if document is None:
        return JoinTokenList(ring=host.ring.name or None, fingerprint=None, rows=[])
    rows = [
        JoinTokenRow(
            id=tokens.abbreviate_id(token_id),
            state=token.explain_unusable(now) or "can be used",
            max_uses=token.max_uses,
            use_count=len(token.admitted_hosts),
            expires=clock.format_timestamp(token.expires_at),
            note=token.note,
        )
        for token_id, token in sorted(document.tokens.items(), key=lambda item: item[1].expires_at)
    ]
    return JoinTokenList(
        ring=host.ring.name, fingerprint=fingerprint(document.signing_key.public_key), rows=rows
    )


@handler()
async def revoke(host: Host, request: RevokeJoinTokens, say: ProgressCallback) -> JoinTokensRevoked:
    """Revoke one join token or all of them.

    Revoking all tokens also changes the ring's fingerprint. A repeated request for one token only
    waits for the confirmations again.
    """
    prefix = (request.id or "").lower()
    try:
        revoked_ids, updated_document = await write_revocation(host, request)
    except NotFoundError:
        if not was_revoked(host, DOCUMENT, prefix):
            raise
        revoked, updated_document = [prefix], get_join_document(host)
    else:
        # The ring keeps only hashes of revoked IDs, so a prefix needs a row to be recognized again.
        await record_revocation(host, DOCUMENT, [*revoked_ids, prefix] if prefix else revoked_ids)
        revoked = [tokens.abbreviate_id(token_id) for token_id in revoked_ids]
    if request.all:
        say(f"the ring's new fingerprint is {fingerprint(updated_document.signing_key.public_key)}")
    return JoinTokensRevoked(
        ring=host.ring.name,
        revoked=revoked,
        fingerprint=fingerprint(updated_document.signing_key.public_key),
        unconfirmed=await wait_for_confirmations(host, say),
    )


@retry_on_stale_write
async def write_revocation(
    host: Host, request: RevokeJoinTokens
) -> tuple[list[bytes], JoinDocument]:
    """Store a revocation and return the revoked token IDs and the updated document."""
    document = get_join_document(host)
    if request.all:
        revoked_ids = [
            token_id
            for token_id, token in document.tokens.items()
            if not token.is_identity_document
        ]
        updated_document = tokens.revoke_all(document, secrets.token_bytes(SEED_BYTES))
    else:
        revoked_ids = [tokens.find_token_id(document, request.id or "")]
        entry = document.tokens[revoked_ids[0]]
        if entry.is_identity_document:
            raise ConflictError(
                entry.note,
                "joined with an instance identity document, which stays listed until it expires "
                "to prevent reuse",
                next="to change which hosts can join: stead ring join-rules apply FILE",
            )
        updated_document = tokens.revoke(document, revoked_ids)
    await store_join_document(host, updated_document)
    return revoked_ids, updated_document


async def revoke_join_access(host: Host) -> None:
    """Revoke all tokens and join rules, and change the ring's fingerprint."""
    if read_join_document(host.ring) is not None:
        revoked_ids, _ = await write_revocation(host, RevokeJoinTokens(all=True))
        await record_revocation(host, DOCUMENT, revoked_ids)
    record = host.records.get(rules.DOCUMENT)
    if record is not None and record.body is not None:
        await host.ring.put(rules.DOCUMENT, None, expect=None, requested=True)


def get_join_document(host: Host) -> JoinDocument:
    """Return the ring's join document, or a new one if there is none.

    Raise ConflictError if the ring has no key to give to new hosts.
    """
    if host.ring.keyring.primary is None:
        raise ConflictError(
            "ring",
            "has no key to give to new hosts",
            next="run `stead ring key generate NAME`, then restart the supervisor",
        )
    return read_join_document(host.ring) or JoinDocument(secrets.token_bytes(SEED_BYTES))


async def store_join_document(host: Host, document: JoinDocument) -> None:
    """Store the join document, or raise ConflictError if another change wins.

    The caller must not `await` between reading the current document and calling this function.
    """
    record = host.records.get(DOCUMENT)
    await host.ring.put(
        DOCUMENT,
        tokens.encode_document(document),
        expect=NO_REVISION if record is None else record.version.major,
    )
