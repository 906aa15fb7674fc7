"""Challenge operators, and keep a command's key for as long as the command runs."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

from msgspec import Struct

from steadlib.errors import DeniedError, ErrorCode
from steadlib.messages import to_plain
from steadlib.wire import encode
from supervisor.base import clock
from supervisor.base.control.signed import NO_KEY, SIGNATURE_FIELD
from supervisor.gossip.keys.identity import MemberKey
from supervisor.model.lock.grants import Challenge, Grant, hash_request
from supervisor.model.lock.operator_list import Operator
from supervisor.model.lock.ssh_keys import compute_fingerprint
from supervisor.ring.lock.core.proofs import Approval, Intent, parse_canonical
from supervisor.ring.lock.core.trust import Trust

CHALLENGE_S: Final = 300.0  # The time for the operator to enter a passphrase.
CHALLENGES_MAX: Final = 1024
KEY_ADVICE: Final = (
    "run the command where an operator's SSH key is in the SSH agent or in ~/.ssh, or set "
    "STEAD_OPERATOR_KEY to its file; stead ring operators lists the keys"
)


class Signer(Struct, frozen=True):
    """An operator's grant and its private key. `release` is the one that the request names."""

    operator: Operator
    grant: Grant
    key: MemberKey
    release: str = ""

    def approve(self, intent: Intent) -> Approval:
        return Approval(intent, self.grant, self.key.sign(intent.message))


# A task that a command starts inherits the list, which is emptied when the command finishes.
_SIGNERS: Final = ContextVar[list[Signer] | None]("signers", default=None)


def get_signer() -> Signer | None:
    """Return the signer of the command that is running in this context."""
    return next(iter(_SIGNERS.get() or ()), None)


def get_signer_id() -> bytes:
    """Return the ID of the operator who has signed the running command, or b""."""
    signer = get_signer()
    return b"" if signer is None else signer.operator.id


@contextmanager
def acting_as(signer: Signer | None) -> Iterator[None]:
    signers = [] if signer is None else [signer]
    token = _SIGNERS.set(signers)
    try:
        yield
    finally:
        signers.clear()
        _SIGNERS.reset(token)


def build_signature_error(subject: str, cause: str = "", **data: str) -> DeniedError:
    error = DeniedError(
        subject,
        cause or "needs the signature of a listed operator, because the ring is locked",
        next=KEY_ADVICE,
        error_code=ErrorCode.SIGNATURE_REQUIRED,
        status=403,
    )
    error.data |= data
    return error


class Challenges:
    """The keys that this host has offered to operators. Each can be used once."""

    def __init__(self) -> None:
        self._offered: dict[bytes, tuple[MemberKey, float]] = {}

    def redeem(self, request: Mapping[str, object], trust: Trust) -> Signer | None:
        """Return the signer of a request, or None if its sender has no operator's key.

        Raise DeniedError, with a new challenge unless signing again would not help.
        """
        subject = f"the command {str(request.get('command'))[:40]!r}"
        signature = request.get(SIGNATURE_FIELD)
        if signature == NO_KEY:
            return None
        grant = parse_canonical(signature, Grant) if isinstance(signature, bytes) else None
        key, expires_at = self._offered.pop(grant.key if grant else b"", (None, 0.0))
        if grant is None or key is None or clock.now() >= expires_at:
            raise build_signature_error(subject, challenge=self._offer(trust).hex())
        operator = trust.find_operator(grant)
        if operator is None or grant.request_digest != hash_request(request):
            raise build_signature_error(subject, "is not signed by an operator of this ring")
        return Signer(operator, grant, key, str(request.get("release") or ""))

    def _offer(self, trust: Trust) -> bytes:
        if len(self._offered) >= CHALLENGES_MAX:
            del self._offered[next(iter(self._offered))]
        key = MemberKey(secrets.token_bytes(32))
        self._offered[key.public_key] = key, clock.now() + CHALLENGE_S
        keys = trust.operators.list_keys_by_privilege()
        challenge = Challenge(
            ring=trust.ring,
            lock_id=trust.operators.lock_id,
            key=key.public_key,
            fingerprints=tuple(map(compute_fingerprint, keys)),
        )
        return encode(to_plain(challenge))
