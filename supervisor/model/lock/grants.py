"""The signature with which an operator authorizes one command.

The host that runs the command creates a key pair in memory and sends the public key in a
*challenge*. The operator signs a *grant* for that key, which names the request and the documents
that it may write. The host signs those documents with the private key, and then forgets the key.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.messages import to_plain
from steadlib.wire import encode
from supervisor.base.control.signed import SIGNATURE_FIELD
from supervisor.model.lock.scopes import get_scope
from supervisor.model.lock.ssh_keys import find_signer

LOCAL_TARGET: Final = ""  # The grant is valid only on a control socket.
ANY_TARGET: Final = "*"  # The operator has not named a host, so the grant only allows viewing.


class Challenge(Struct, frozen=True, kw_only=True):
    """A host's request for a grant. `fingerprints` lists the operators' keys by preference."""

    ring: bytes
    lock_id: bytes
    key: bytes
    fingerprints: tuple[str, ...]


class Grant(Struct, frozen=True, kw_only=True, array_like=True):
    """An operator's authorization for the holder of `key`.

    `scope` holds patterns of document keys, and `target` is the host as the operator named it.
    """

    ring: bytes
    lock_id: bytes
    key: bytes
    scope: tuple[str, ...]
    request_digest: bytes
    target: str
    signature: bytes = b""

    @property
    def message(self) -> bytes:
        """The text that the operator signs."""
        return b"stead grant" + encode(to_plain(replace(self, signature=b"")))

    @property
    def signer(self) -> str:
        return find_signer(self.message, self.signature)


def draft_grant(challenge: Challenge, request: Mapping[str, object], target: str) -> Grant:
    """Return the unsigned grant for a request. The host has no say in its scope."""
    return Grant(
        ring=challenge.ring,
        lock_id=challenge.lock_id,
        key=challenge.key,
        scope=get_scope(request),
        request_digest=hash_request(request),
        target=target,
    )


def hash_request(request: Mapping[str, object]) -> bytes:
    names = sorted(name for name in request if name != SIGNATURE_FIELD)
    fields = [[name, request[name]] for name in names if request[name] is not None]
    return blake2b(encode(fields), digest_size=32).digest()
