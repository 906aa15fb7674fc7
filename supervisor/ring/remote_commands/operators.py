"""Operator tokens, and the ring document that stores them.

The `ring/operators` document has this form:

    {"tokens": {id: {"name": text, "role": text, "digest": 32 bytes, "until": s, "of": id}}}

Each member checks the token of every request against this document. Only digests of the tokens are
stored. A browser session is a separate token that refers to its parent token in `of` and becomes
invalid together with the parent.

Expired sessions are removed at the next change. Expired tokens are only removed when the document
is full, because the clock of the host that makes the change may be wrong.
"""

from __future__ import annotations

import hmac
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from hart.keys.access_token import PresentedToken, TokenFormat
from steadlib.errors import DeniedError, FormatError, LimitError, NotFoundError
from steadlib.limits import RING_CONFIG_MAX
from steadlib.wire import decode_map, encode
from supervisor.base.clock import format_timestamp
from supervisor.base.control.messages import OperatorRole

# The limit includes browser sessions and keeps the document below RING_CONFIG_MAX.
OPERATOR_TOKENS_MAX: Final = 300
# The session limit per token, which stops one operator from using up all entries.
OPERATOR_SESSIONS_MAX: Final = 10
DOCUMENT: Final = "ring/operators"
TOKEN_FORMAT: Final = TokenFormat("stead-sup_", b"stead-operator")


@dataclass(frozen=True, slots=True, kw_only=True)
class OperatorToken:
    """A stored operator token or browser session.

    `name` identifies the operator in histories and journals. `expires_at` is a Unix time. For a
    session, `parent_id` is the ID of the token from which it was created. For `epoch`, see
    gossip/keys/expulsion.py. `issuer` is the ID of the operator who signed for the token, if any.
    """

    name: str
    role: OperatorRole
    digest: bytes = field(repr=False)
    expires_at: int
    parent_id: str = ""
    epoch: bytes = b""
    issuer: bytes = b""


Operators = Mapping[str, OperatorToken]


def decode_tokens(body: bytes | None) -> dict[str, OperatorToken]:
    """Parse the operators document. Raise FormatError or LimitError if it is invalid."""
    if body is None:
        return {}
    tokens = decode_map(body, subject=DOCUMENT, limit=RING_CONFIG_MAX).get("tokens")
    if not isinstance(tokens, dict):
        raise FormatError(DOCUMENT, "has no tokens field with a map of operator tokens")
    return {str(public_id): _parse_token(entry) for public_id, entry in tokens.items()}


def _parse_token(value: Any) -> OperatorToken:
    match value:
        case {
            "name": str(name),
            "role": str(role),
            "digest": bytes(digest),
            "until": int(until),
            "of": str(parent_id),
        } if role in set(OperatorRole):
            return OperatorToken(
                name=name,
                role=OperatorRole(role),
                digest=digest,
                expires_at=until,
                parent_id=parent_id,
                epoch=epoch if isinstance(epoch := value.get("epoch"), bytes) else b"",
                issuer=issuer if isinstance(issuer := value.get("by"), bytes) else b"",
            )
        case _:
            raise FormatError(DOCUMENT, "contains an invalid token")


def encode_tokens(operators: Operators) -> bytes:
    tokens = {
        public_id: {
            "name": token.name,
            "role": str(token.role),
            "digest": token.digest,
            "until": token.expires_at,
            "of": token.parent_id,
            **({"epoch": token.epoch} if token.epoch else {}),
            **({"by": token.issuer} if token.issuer else {}),
        }
        for public_id, token in operators.items()
    }
    return encode({"tokens": tokens})


def add(
    operators: Operators, presented: PresentedToken, new_token: OperatorToken, now_s: float
) -> dict[str, OperatorToken]:
    """Return the tokens with a new token or session added.

    If a token has too many sessions, its oldest ones are evicted. Raise LimitError if there are too
    many tokens in total.
    """
    remaining = {
        public_id: token
        for public_id, token in operators.items()
        if now_s < token.expires_at or not token.parent_id
    }
    if new_token.parent_id:
        session_ids = sorted(
            (
                public_id
                for public_id, token in remaining.items()
                if token.parent_id == new_token.parent_id
            ),
            key=lambda public_id: remaining[public_id].expires_at,
        )
        excess_count = max(0, len(session_ids) + 1 - OPERATOR_SESSIONS_MAX)
        for public_id in session_ids[:excess_count]:
            del remaining[public_id]
    if len(remaining) >= OPERATOR_TOKENS_MAX:
        remaining = {
            public_id: token for public_id, token in remaining.items() if now_s < token.expires_at
        }
    if len(remaining) >= OPERATOR_TOKENS_MAX:
        raise LimitError(
            "operator tokens",
            f"the limit of {OPERATOR_TOKENS_MAX}, including sessions, has been reached",
            next="stead sup token revoke ID",
        )
    return {**remaining, presented.public_id: new_token}


def revoke(operators: Operators, public_id: str) -> dict[str, OperatorToken]:
    """Remove a token and its sessions. Raise NotFoundError if the token is unknown."""
    if public_id not in operators:
        raise NotFoundError(
            f"token {public_id[:40]}", "does not exist", next="stead sup token list"
        )
    return {
        token_id: token
        for token_id, token in operators.items()
        if public_id not in (token_id, token.parent_id)
    }


def authenticate(operators: Operators, text: str, now_s: float) -> tuple[str, OperatorToken]:
    """Authenticate a token and return its ID and operator.

    Raise DeniedError on failure. The error does not distinguish an unknown ID from a wrong secret.
    """
    presented = TOKEN_FORMAT.present(text)  # The token's ID and digest, or None if it is malformed.
    stored = operators.get(presented.public_id) if presented is not None else None
    # Always compare digests, so that the timing does not reveal whether the ID exists.
    digest_matches = hmac.compare_digest(
        presented.digest if presented else b"", stored.digest if stored else bytes(32)
    )
    if presented is None or stored is None or not digest_matches:
        cause = "is unknown to this ring" if text else "is missing"
        advice = "run stead sup token create on a ring member, and set STEAD_SUP_TOKEN to the token"
        raise DeniedError("operator token", cause, next=advice, status=401)
    if now_s >= stored.expires_at:
        cause = (
            f"has expired: it was valid until {format_timestamp(stored.expires_at)}, and the time "
            f"on this host is {format_timestamp(now_s)}"
        )
        raise DeniedError(
            "operator token",
            cause,
            next="create a new token on a ring member: stead sup token create",
            status=401,
        )
    return presented.public_id, stored


def create_session(
    operators: Operators, public_id: str, digest: bytes, now_s: float, lifetime_s: int
) -> OperatorToken:
    """Create a session that has the token's role and expires no later than the token."""
    token = operators[public_id]
    return replace(
        token,
        digest=digest,
        expires_at=min(token.expires_at, round(now_s + lifetime_s)),
        parent_id=token.parent_id or public_id,
    )
