"""Request the ring key from members until one of them grants it.

This is the new host's side of the join handshake. Members are discovered through the same sources
that a running supervisor uses (`--peer`, `--join` and `--peer-watch-file`). They are tried one at a
time and retried with backoff, because a member may start later than this host, or a token or rule
may be created later.

An error is reported only when it changes. All attempts share one key pair, so that a lost response
does not consume a second use of the token.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable, Sequence
from random import Random

from msgspec import Struct
from nacl.public import PrivateKey

from hart.keys.cache import RingKey, parse_key
from steadlib.errors import (
    DeniedError,
    FormatError,
    SteadError,
    TrustError,
    UnavailableError,
    UsageError,
    with_next,
)
from steadlib.limits import JOIN_EXCHANGE_TIMEOUT_S, RING_CONNECT_S, RING_ISOLATION_WARNING_S
from supervisor.gossip.discovery.follow import DiscoveryRunner
from supervisor.gossip.discovery.source import LogCallback, PeerSource
from supervisor.gossip.messages import Address
from supervisor.model.settings import format_listen_address
from supervisor.ring.admission.core import handshake
from supervisor.ring.frames import receive, send

# A function that creates the proof for a given session binding.
Prove = Callable[[bytes], Awaitable[dict[str, object]]]


class Applicant(Struct, frozen=True, kw_only=True):
    """A host that is requesting a ring key."""

    ring: str
    fingerprint: str
    prove: Prove
    key: PrivateKey

    async def request_key(self, member: Address) -> RingKey:
        """Request the ring key from one member.

        Raise UnavailableError if the member does not respond, TrustError if it does not belong to
        this ring, and DeniedError if it rejects the proof.
        """
        member_label = f"member {format_listen_address(member)}"
        try:
            async with asyncio.timeout(RING_CONNECT_S):
                reader, writer = await asyncio.open_connection(*member)
        except (OSError, TimeoutError) as error:
            raise UnavailableError(
                member_label,
                os.strerror(error.errno).lower() if error.errno else "is not responding",
            ) from None
        try:
            async with asyncio.timeout(JOIN_EXCHANGE_TIMEOUT_S):
                return await self._run_handshake(reader, writer, member_label)
        except OSError, EOFError, TimeoutError:
            raise UnavailableError(
                member_label,
                f"does not admit hosts to ring {self.ring}",
                next=(
                    "check that member's journal; it may have no valid join token or join rule, or "
                    "belong to a different ring"
                ),
            ) from None
        finally:
            writer.close()

    async def _run_handshake(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, member_label: str
    ) -> RingKey:
        await send(writer, handshake.build_request(self.ring, self.key))
        session = handshake.accept_offer(
            await receive(reader), self.ring, self.key, self.fingerprint
        )
        await send(writer, session.seal("proof", await self.prove(session.binding)))
        match session.open(await receive(reader)):
            case "key", str(text):
                key = parse_key(text, thing=f"response from {member_label}")
                if not isinstance(key, RingKey) or key.key.name != self.ring:
                    raise TrustError(
                        member_label, f"returned a key that does not belong to ring {self.ring}"
                    )
                return key
            case "refused", str(reason) if reason.isprintable():
                raise DeniedError(member_label, reason[:200])
            case _:
                raise FormatError(member_label, "returned a malformed response")


async def obtain_ring_key(
    applicant: Applicant, sources: Sequence[PeerSource], log: LogCallback
) -> RingKey:
    """Try the discovered members until one grants the ring key, and return the key."""
    discovered: set[Address] = set()
    has_candidates = asyncio.Event()

    def add_candidates(addresses: Iterable[Address]) -> None:
        discovered.update(addresses)
        has_candidates.set()

    # This host knows no live members yet, so `live_addresses` returns an empty tuple. The random
    # number generator is only used for jitter.
    discovery = DiscoveryRunner(
        sources,
        join=add_candidates,
        live_addresses=tuple,
        rng=Random(),  # noqa: S311
        log=log,
    )
    discovery_task = asyncio.get_running_loop().create_task(discovery.run())
    last_message = ""
    try:
        while True:
            try:
                # The timeout only serves to log a hint if nothing has been logged so far.
                async with asyncio.timeout(None if last_message else RING_ISOLATION_WARNING_S):
                    await has_candidates.wait()
            except TimeoutError:
                last_message = (
                    "no ring member has been found yet; next: specify a member with --peer HOST"
                )
                log(last_message)
                continue
            has_candidates.clear()
            members = sorted(discovered)
            errors = []
            discovered.clear()
            for member in members:
                try:
                    return await applicant.request_key(member)
                except UsageError:
                    # This is a local problem, such as a package that is not installed.
                    raise
                except SteadError as error:
                    errors.append(with_next(error))
            if (text := errors[0]) != last_message:
                last_message = text
                more = f" (and {len(errors) - 1} more)" if len(errors) > 1 else ""
                log(f"{text}{more}; retrying")
    finally:
        discovery_task.cancel()
        await asyncio.wait([discovery_task])
