"""Verify a new host's proof of identity and give the host the ring key.

This is the member's side of the join handshake. Hosts are served only while a join token or join
rule exists. They are not served while the ring key is being replaced manually, because that is how
an operator locks out a host. Handshakes are limited in size, duration, concurrency and rate. The
reason for a rejection is written to the local journal and is not sent to the host.

Each use of a token is recorded in the ring. The key is only released if that record survives two
rounds of gossip, by which time a concurrent use at another member would have arrived. During a
network partition, a single-use token can be used once in each partition.
"""

from __future__ import annotations

import asyncio
from asyncio import StreamReader, StreamWriter
from collections.abc import Awaitable, Callable, Mapping
from functools import lru_cache
from hashlib import blake2b
from typing import Any, Final

from nacl.public import PrivateKey

from hart.keys.cache import KeyCache
from steadlib.clouds.registry import Feature, list_prefixes
from steadlib.errors import ConflictError, DeniedError, FormatError, InputError, SteadError
from steadlib.limits import JOIN_EXCHANGE_TIMEOUT_S, RING_CONFIG_MAX
from steadlib.wire import decode_map
from supervisor.base import clock
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.wire.receive_budget import TokenBucket
from supervisor.model.cloud import Clouds
from supervisor.ring.admission.core import handshake, rules, tokens
from supervisor.ring.admission.core.rules import JoinRules
from supervisor.ring.admission.core.tokens import DOCUMENT, JoinDocument
from supervisor.ring.frames import receive, send
from supervisor.ring.keyfiles import get_access_epoch, get_primary_key, is_being_replaced_manually
from supervisor.ring.member import Ring
from supervisor.ring.revocations import is_revoked, read_revocations

JOIN_HANDSHAKES_MAX: Final = 32  # The maximum number of concurrent handshakes.
# The rate per second and the burst size for handshakes. This admits 100 new hosts at once and keeps
# the cost of a flood low.
JOIN_RATE: Final = (5.0, 100.0)
# The rate per second and the burst size for logging rejections, which anyone on the network can
# trigger.
JOIN_LOG_RATE: Final = (0.1, 50.0)
REFUSAL_MESSAGE: Final = (
    "this member rejected the proof of identity; see its journal for the reason"
)
# A verifier takes the proof, the binding (a value that identifies this handshake) and the host's
# key. It returns a description of the host's identity or raises DeniedError.
ProofVerifier = Callable[[Mapping[Any, Any], bytes, bytes], Awaitable[str]]


def read_join_document(ring: Ring) -> JoinDocument | None:
    """Return the join document, the replicated record that holds the ring's join tokens.

    Return None if it is invalid or if no token or rule has ever been created.
    """
    record = ring.records.get(DOCUMENT)
    if record is None or record.body is None:
        return None
    try:
        document = tokens.decode_document(record.body)
    except InputError:
        return None
    epoch = get_access_epoch(ring.records)
    revocations = read_revocations(ring.records)
    outdated = [
        key
        for key, entry in document.tokens.items()
        if epoch not in (b"", entry.epoch) or is_revoked(revocations, DOCUMENT, key)
    ]
    return tokens.revoke(document, outdated)


def read_rules_text(ring: Ring) -> str:
    """Return the text of the applied join rules, or an empty string if there are none.

    Raise FormatError if the document is invalid.
    """
    record = ring.records.get(rules.DOCUMENT)
    if record is None or record.body is None:
        return ""
    fields = decode_map(record.body, subject=rules.DOCUMENT, limit=RING_CONFIG_MAX)
    if get_access_epoch(ring.records) not in (b"", fields.get("epoch")):
        return ""
    text = fields.get("text")
    if not isinstance(text, str):
        raise FormatError(rules.DOCUMENT, "has no text field with the join rules")
    return text


@lru_cache(maxsize=1)
def _parse_rules_cached(text: str) -> JoinRules:
    return rules.read_rules(text)


class Admission:
    """The server for join handshakes. `say` writes a message to the journal."""

    def __init__(
        self, ring: Ring, cache: KeyCache, clouds: Clouds, say: Callable[[str], None]
    ) -> None:
        self._ring, self._cache, self._clouds, self._log = ring, cache, clouds, say
        self._handshake_budget = TokenBucket(*JOIN_RATE, clock.now())
        self._active_handshakes = 0
        self._last_rejection = ""
        self._log_budget = TokenBucket(*JOIN_LOG_RATE, clock.now())
        self._verifiers: dict[str, ProofVerifier] = {
            "token": self._verify_token,
            **dict.fromkeys(list_prefixes(Feature.IDENTITY), self._verify_cloud_identity),
        }

    async def serve(
        self, first_frame: bytes, peer_ip: str, reader: StreamReader, writer: StreamWriter
    ) -> None:
        """Serve a handshake. The connection is not closed afterwards."""
        if self._active_handshakes >= JOIN_HANDSHAKES_MAX or not self._handshake_budget.take(
            clock.now()
        ):
            return  # The host will retry or ask another member.
        self._active_handshakes += 1
        try:
            async with asyncio.timeout(JOIN_EXCHANGE_TIMEOUT_S):
                await self._run_handshake(first_frame, peer_ip, reader, writer)
        except OSError, EOFError, TimeoutError:
            pass  # The host has disconnected and will retry.
        except SteadError as error:
            self._log_rejection(peer_ip, str(error))
        finally:
            self._active_handshakes -= 1

    async def _run_handshake(
        self, first_frame: bytes, peer_ip: str, reader: StreamReader, writer: StreamWriter
    ) -> None:
        document = self._require_open_document()
        ring_id = self._ring.keyring.ring_id
        epoch = get_access_epoch(self._ring.records)
        if (host_key := handshake.parse_request(first_frame, ring_id)) is None:
            raise DeniedError("host", "requested the key of a different ring")
        response, session = handshake.build_offer(
            document.signing_key, ring_id, host_key, PrivateKey.generate()
        )
        await send(writer, response)
        kind, value = session.open(await receive(reader))
        if kind != "proof" or not isinstance(value, dict):
            raise FormatError(handshake.ERROR_SUBJECT, "contains no proof of identity")
        try:
            identity = await self._verify_proof(value, session.binding, host_key)
            key = await asyncio.to_thread(
                get_primary_key, self._cache, self._ring.keyring, self._ring.records
            )
            self._require_epoch(epoch)
        except SteadError as error:
            self._log_rejection(peer_ip, str(error))
            await send(writer, session.seal("refused", REFUSAL_MESSAGE))
        else:
            await send(writer, session.seal("key", key.text()))
            self._log(f"sent the ring key to {peer_ip}: {identity}")

    def _require_epoch(self, epoch: bytes) -> None:
        if get_access_epoch(self._ring.records) != epoch:
            raise DeniedError("ring", "has expelled a host since the handshake began")

    def _require_open_document(self) -> JoinDocument:
        """Return the join document, or raise DeniedError if no host can be admitted now."""
        if is_being_replaced_manually(self._ring.keyring, self._ring.records):
            raise DeniedError(
                "ring",
                "the ring key is being replaced manually; new hosts are admitted after stead ring "
                "key remove OLD",
            )
        document = read_join_document(self._ring)
        if document is None or not (
            document.has_unexpired_token(clock.wall()) or self._has_rules()
        ):
            raise DeniedError(
                "ring",
                "there is no valid join token or join rule; create a token with stead ring token "
                "create",
            )
        return document

    def _log_rejection(self, peer_ip: str, reason: str) -> None:
        """Log a rejection, unless it repeats the last reason or exceeds the rate limit.

        Rejected hosts keep retrying, and anyone can send a request.
        """
        if reason != self._last_rejection and self._log_budget.take(clock.now()):
            self._last_rejection = reason
            self._log(f"denied the ring key to {peer_ip}: {reason}")

    async def _verify_proof(self, proof: Mapping[Any, Any], binding: bytes, host_key: bytes) -> str:
        verifier = self._verifiers.get(str(proof.get("kind")))
        if verifier is None:
            raise DeniedError("proof", f"has an unsupported kind: {str(proof.get('kind'))[:40]!r}")
        return await verifier(proof, binding, host_key)

    def _has_rules(self) -> bool:
        try:
            return bool(_parse_rules_cached(read_rules_text(self._ring)).hosts)
        except InputError as error:
            self._log_rejection("all hosts", str(error))
            return False

    async def _verify_cloud_identity(
        self, proof: Mapping[Any, Any], binding: bytes, host_key: bytes
    ) -> str:
        cloud = self._clouds.get_provider(Feature.IDENTITY, str(proof.get("kind")))
        identity = await cloud.identity.identify(
            _parse_rules_cached(read_rules_text(self._ring)), proof, binding, clock.wall()
        )
        # Some proofs could be copied, so each of them may admit only one host.
        if (expires_at := identity.single_use_until) is not None:
            proof_id = blake2b(
                f"{identity.instance_id} {expires_at}".encode(), digest_size=16
            ).digest()
            note = identity.instance_id
            await self._record_token_use(
                lambda document, now: tokens.record_single_use(
                    document, proof_id, member_id(host_key), round(expires_at), note, now
                )
            )
        return identity.description

    async def _verify_token(self, proof: Mapping[Any, Any], binding: bytes, host_key: bytes) -> str:
        token_id = tokens.verify_proof(proof, binding)
        await self._record_token_use(
            lambda document, now: tokens.record_use(document, token_id, member_id(host_key), now)
        )
        return f"join token {tokens.abbreviate_id(token_id)}"

    async def _record_token_use(
        self, apply_use: Callable[[JoinDocument, float], JoinDocument]
    ) -> None:
        """Record a token use and wait long enough to see a concurrent use at another member.

        Raise DeniedError if the token cannot be used. `apply_use` returns the same object if the
        document already contains the use.
        """
        has_waited = False
        while True:
            record = self._ring.records.get(DOCUMENT)
            document = read_join_document(self._ring)
            if record is None or document is None:
                raise DeniedError("join tokens", "none exist")
            updated = apply_use(document, clock.wall())
            is_recorded = updated is document
            if is_recorded and has_waited:
                return
            if not is_recorded:  # This is a new use, or a concurrent write has overwritten it.
                if self._ring.records.is_locked:  # Only an operator may remove tokens.
                    updated = tokens.keep_tokens(
                        updated, tokens.decode_document(record.body or b"")
                    )
                try:
                    await self._ring.put(
                        DOCUMENT, tokens.encode_document(updated), expect=record.version.major
                    )
                except ConflictError:
                    continue
            await asyncio.sleep(2 * self._ring.propagation_s)
            has_waited = True
