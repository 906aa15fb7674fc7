"""Join tokens, and the ring document that is used to verify them.

A token has the form `stead-join.RING.FINGERPRINT.SECRET`, where the last two parts have 32
hexadecimal digits each. The `ring/join` document has this form:

    {"seed": 32 bytes, "tokens": {id: {"until": s, "uses": n, "used": [host, …], "note": text}}}

A host derives a signing key from the token's secret and uses it to sign the session binding, which
identifies one handshake (see handshake.py). The ring stores only the ID of the public key, so
neither the document nor a handshake reveals enough to use the token.

Each use records the key of the admitted host. This lets the same host retry if the response was
lost. It also means that when two uses are written concurrently, both are counted, up to the
token's limit.

`seed` generates the key with which the ring authenticates itself to new hosts.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.errors import ConflictError, DeniedError, FormatError, LimitError, NotFoundError
from steadlib.limits import RING_CONFIG_MAX
from steadlib.wire import decode_map, encode
from supervisor.gossip.keys.identity import MemberKey, member_id, verify

# The limit also counts instances that joined with an identity document in the past hour.
JOIN_TOKENS_MAX: Final = 500
JOIN_USES_MAX: Final = 1000  # The maximum number of uses per token. Each use takes 18 bytes.
DOCUMENT: Final = "ring/join"
_TOKEN: Final = re.compile(
    r"stead-join\.(?P<ring>[A-Za-z0-9_.@+-]+)\.(?P<ring_fingerprint>[0-9a-f]{32})\.(?P<secret>[0-9a-f]{32})"
)
_ID_SIZE: Final = 16
_ID_PREFIX_MIN: Final = 4  # The minimum number of digits with which a user can name a token.


@dataclass(frozen=True, slots=True)
class JoinToken:
    """A secret that allows a new host to join the ring."""

    ring: str
    fingerprint: str
    secret: bytes = field(repr=False)

    @classmethod
    def parse(cls, text: str, *, thing: str) -> JoinToken:
        """Parse a token. If it is invalid, raise a FormatError that does not reveal the text."""
        match = _TOKEN.fullmatch(text.strip())
        if match is None:
            raise FormatError(
                thing,
                "is not a valid join token, or is incomplete",
                next="create a token on a ring member: stead ring token create",
            )
        return cls(match["ring"], match["ring_fingerprint"], bytes.fromhex(match["secret"]))

    def text(self) -> str:
        return f"stead-join.{self.ring}.{self.fingerprint}.{self.secret.hex()}"

    @property
    def signing_key(self) -> MemberKey:
        return MemberKey(blake2b(self.secret, digest_size=32, person=b"stead token").digest())

    def prove(self, binding: bytes) -> dict[str, object]:
        key = self.signing_key
        return {
            "token": key.public_key,
            "signature": key.sign(_encode_binding_for_signing(binding)),
        }


def verify_proof(proof: Mapping[Any, Any], binding: bytes) -> bytes:
    """Verify a token proof and return the token's ID. Raise DeniedError if it is invalid."""
    public_key, signature = proof.get("token"), proof.get("signature")
    if (
        not isinstance(public_key, bytes)
        or not isinstance(signature, bytes)
        or not verify(public_key, _encode_binding_for_signing(binding), signature)
    ):
        raise DeniedError("join token", "its signature is not valid")
    return member_id(public_key)


def _encode_binding_for_signing(binding: bytes) -> bytes:
    return b"stead join token" + binding


class TokenEntry(Struct, frozen=True):
    """The expiry time, use limit and past uses of a join token.

    `expires_at` is a Unix time, and `admitted_hosts` holds the IDs of the hosts' keys. If
    `is_identity_document` is true, the entry represents an EC2 instance identity document rather
    than a token. Such an entry is kept until it expires, so that a copy of the identity document
    cannot admit another host. For `epoch`, see gossip/keys/expulsion.py. `issuer` is the ID of
    the operator who signed for the token, if any.
    """

    expires_at: int
    max_uses: int
    admitted_hosts: tuple[bytes, ...] = ()
    note: str = ""
    is_identity_document: bool = False
    epoch: bytes = b""
    issuer: bytes = b""

    def explain_unusable(self, now_s: float) -> str:
        """Return the reason why no more hosts can be admitted, or an empty string if they can."""
        if now_s >= self.expires_at:
            return "has expired"
        if len(self.admitted_hosts) >= self.max_uses:
            return f"was used {len(self.admitted_hosts)} of {self.max_uses} times"
        return ""


@dataclass(frozen=True, slots=True)
class JoinDocument:
    """The parsed content of the `ring/join` document."""

    seed: bytes = field(repr=False)
    tokens: Mapping[bytes, TokenEntry] = field(default_factory=dict)

    @property
    def signing_key(self) -> MemberKey:
        return MemberKey(self.seed)

    def has_unexpired_token(self, now_s: float) -> bool:
        """Return whether any token is unexpired.

        Exhausted tokens count too, because a host that was already admitted may retry.
        """
        return any(now_s < entry.expires_at for entry in self.tokens.values())


def decode_document(body: bytes) -> JoinDocument:
    """Parse the join document. Raise FormatError or LimitError if it is invalid."""
    fields = decode_map(body, subject=DOCUMENT, limit=RING_CONFIG_MAX)
    seed, tokens = fields.get("seed"), fields.get("tokens")
    if not isinstance(seed, bytes) or len(seed) != 32 or not isinstance(tokens, dict):
        raise FormatError(DOCUMENT, "is missing its key or its tokens")
    return JoinDocument(
        seed, {_parse_id(token_id): _parse_token_entry(entry) for token_id, entry in tokens.items()}
    )


def _parse_id(value: Any) -> bytes:
    if not isinstance(value, bytes) or len(value) != _ID_SIZE:
        raise FormatError(DOCUMENT, "contains an invalid ID")
    return value


def _parse_token_entry(value: Any) -> TokenEntry:
    match value:
        case {"until": int(until), "uses": int(uses), "used": list(used), "note": str(note)}:
            return TokenEntry(
                expires_at=until,
                max_uses=uses,
                admitted_hosts=tuple(_parse_id(host_id) for host_id in used),
                note=note,
                is_identity_document=value.get("document") is True,
                epoch=epoch if isinstance(epoch := value.get("epoch"), bytes) else b"",
                issuer=issuer if isinstance(issuer := value.get("by"), bytes) else b"",
            )
        case _:
            raise FormatError(DOCUMENT, "contains an invalid token")


def encode_document(document: JoinDocument) -> bytes:
    """Serialize the join document. Raise LimitError if it is too large."""
    tokens = {}
    for token_id, entry in document.tokens.items():
        fields: dict[str, object] = {
            "until": entry.expires_at,
            "uses": entry.max_uses,
            "used": list(entry.admitted_hosts),
            "note": entry.note,
        }
        if entry.is_identity_document:
            fields["document"] = True
        if entry.epoch:
            fields["epoch"] = entry.epoch
        if entry.issuer:
            fields["by"] = entry.issuer
        tokens[token_id] = fields
    body = encode({"seed": document.seed, "tokens": tokens})
    if len(body) > RING_CONFIG_MAX:
        raise LimitError(
            "join tokens",
            "the tokens and their recorded uses exceed the size limit",
            next="revoke the tokens that are no longer needed: stead ring token revoke ID",
        )
    return body


def add_token(
    document: JoinDocument, token_id: bytes, new_entry: TokenEntry, now_s: float
) -> JoinDocument:
    """Return the document with a token added and expired tokens removed."""
    if not 1 <= new_entry.max_uses <= JOIN_USES_MAX:
        raise LimitError("--uses", f"is not between 1 and {JOIN_USES_MAX}")
    unexpired = {
        existing_id: entry
        for existing_id, entry in document.tokens.items()
        if now_s < entry.expires_at
    }
    if len(unexpired) >= JOIN_TOKENS_MAX:
        raise LimitError(
            "join tokens",
            f"the limit of {JOIN_TOKENS_MAX} has been reached",
            next="stead ring token revoke ID",
        )
    return dataclasses.replace(document, tokens={**unexpired, token_id: new_entry})


def record_use(
    document: JoinDocument, token_id: bytes, host_id: bytes, now_s: float
) -> JoinDocument:
    """Return the document with the host's use of a token recorded.

    Return the same object if the host was already admitted. Raise DeniedError with the reason if
    the token cannot be used.
    """
    entry = document.tokens.get(token_id)
    if entry is None:
        raise DeniedError(
            f"join token {abbreviate_id(token_id)}", "is unknown: it was revoked or has expired"
        )
    if host_id in entry.admitted_hosts and now_s < entry.expires_at:
        return document
    if reason := entry.explain_unusable(now_s):
        raise DeniedError(f"join token {abbreviate_id(token_id)}", reason)
    return dataclasses.replace(
        document,
        tokens={
            **document.tokens,
            token_id: replace(entry, admitted_hosts=(*entry.admitted_hosts, host_id)),
        },
    )


def record_single_use(
    document: JoinDocument,
    token_id: bytes,
    host_id: bytes,
    expires_at: int,
    note: str,
    now_s: float,
) -> JoinDocument:
    """Record the use of an identity document, which admits one host without a token.

    The entry is kept until `expires_at`. Raise DeniedError as `record_use` does.
    """
    if token_id not in document.tokens:
        entry = TokenEntry(expires_at=expires_at, max_uses=1, note=note, is_identity_document=True)
        document = add_token(document, token_id, entry, now_s)
    return record_use(document, token_id, host_id, now_s)


def keep_tokens(document: JoinDocument, stored: JoinDocument) -> JoinDocument:
    """Return the document with the expired and revoked tokens that are still stored."""
    kept = {key: entry for key, entry in stored.tokens.items() if not entry.is_identity_document}
    return dataclasses.replace(document, tokens={**kept, **document.tokens})


def revoke(document: JoinDocument, token_ids: Iterable[bytes]) -> JoinDocument:
    """Remove the given tokens, but keep the entries for used identity documents."""
    revoked = frozenset(token_ids)
    return dataclasses.replace(
        document,
        tokens={
            token_id: entry
            for token_id, entry in document.tokens.items()
            if entry.is_identity_document or token_id not in revoked
        },
    )


def revoke_all(document: JoinDocument, seed: bytes) -> JoinDocument:
    """Remove all tokens and replace the key that authenticates the ring to new hosts."""
    return dataclasses.replace(revoke(document, document.tokens), seed=seed)


def find_token_id(document: JoinDocument, text: str) -> bytes:
    """Return the token ID that starts with `text`.

    Raise NotFoundError if no ID matches and ConflictError if several do.
    """
    matches = [
        token_id
        for token_id in document.tokens
        if len(text) >= _ID_PREFIX_MIN and token_id.hex().startswith(text.lower())
    ]
    if not matches:
        raise NotFoundError(f"join token {text}", "does not exist", next="stead ring token list")
    if len(matches) > 1:
        raise ConflictError(
            f"join token {text}",
            f"is ambiguous: it matches {', '.join(map(abbreviate_id, matches))}",
            next="specify more digits of the ID",
        )
    return matches[0]


def abbreviate_id(token_id: bytes) -> str:
    """Abbreviate a token ID for display."""
    return token_id.hex()[:12]
