"""Obtain the ring key from an existing member, for `stead sup run --join-with`.

This happens before the supervisor starts. The key is stored in the key cache, and a host that
already has it does not need to authenticate again. Secrets are read from a file or the environment,
never from command-line arguments.

An invalid option makes the command fail immediately. A member that is unreachable or rejects the
request does not, because that condition may be temporary.
"""

from __future__ import annotations

import asyncio
import re
import secrets
from collections.abc import Mapping
from typing import Any, Final

from nacl.public import PrivateKey

from hart.keys.cache import KeyCache, KeyKind, RingKey
from steadlib.cli.console import say
from steadlib.cli.file_arguments import read_argument_bytes
from steadlib.clouds.registry import Feature, find_cloud, list_prefixes
from steadlib.errors import NotFoundError, UsageError
from steadlib.text import decode_secret_line
from supervisor.gossip.discovery.mdns import MdnsSource
from supervisor.gossip.discovery.source import PeerSource
from supervisor.gossip.keys.keyring import ring_id
from supervisor.model.cloud import Clouds
from supervisor.ring.admission.core.tokens import JoinToken
from supervisor.ring.admission.joining import Applicant, obtain_ring_key
from supervisor.ring.sources import create_sources

TOKEN_VARIABLE: Final = "STEAD_JOIN_TOKEN"  # noqa: S105
TOKEN_MAX: Final = 4096  # The maximum size of a token file, in bytes.
# Matches a literal token such as "stead-join.RING.FINGERPRINT…", even if it is truncated.
TOKEN_PATTERN: Final = re.compile(r"(token:)?stead-join\.\S+\.[0-9a-f]{32}\b.*")
FINGERPRINT_PATTERN: Final = re.compile(r"[0-9a-f]{32}")


def join(cache: KeyCache, environ: Mapping[str, str], options: Mapping[str, Any]) -> str | None:
    """Ensure that the ring key is in the cache, and return the name of the ring.

    Return None if the other options should determine the ring.
    """
    requested_ring: str | None = (
        options["ring"] or environ.get("STEAD_RING") or environ.get("HAB_RING")
    )
    cached_rings = {entry.key.name for entry in cache.list() if entry.kind is KeyKind.RING}
    method, token_file = _parse_join_method(options["join_with"])
    if method == "token":
        try:
            token = read_token(token_file, environ)
        except NotFoundError:
            # The token was deleted after the first start, and the key is already cached.
            if requested_ring in cached_rings or (not requested_ring and cached_rings):
                return requested_ring
            raise
        if requested_ring and requested_ring != token.ring:
            raise UsageError(f"--ring {requested_ring}", f"the join token is for ring {token.ring}")
        ring, fingerprint = token.ring, token.fingerprint
    else:
        token = None
        ring = requested_ring or ""
        fingerprint = options["fingerprint"] or ""
        if not ring or not FINGERPRINT_PATTERN.fullmatch(fingerprint):
            raise UsageError(
                f"--join-with {method}",
                "requires the ring name and its 32-digit fingerprint",
                next=(
                    "add --ring NAME --ring-fingerprint HEX; to get both, run stead ring "
                    "join-rules show on a member"
                ),
            )
    if ring in cached_rings:
        return ring
    clouds = Clouds(environ)
    sources = _create_peer_sources(ring, options, clouds)
    cache.store(asyncio.run(_request_ring_key(method, ring, fingerprint, token, sources, clouds)))
    say(f"received the key for ring {ring}")
    return ring


def _parse_join_method(join_with: str) -> tuple[str, str]:
    """Validate the value of --join-with, and return the method and the token file, if any."""
    if TOKEN_PATTERN.fullmatch(join_with):
        raise UsageError(
            "--join-with",
            "does not accept a literal token, because other users on this host can see the "
            "command line",
            next="write the token to a file: --join-with token:FILE",
        )
    method, _, token_file = join_with.partition(":")
    if method != "token" and (not find_cloud(Feature.IDENTITY, method) or token_file):
        methods = ("token:FILE", "token", *list_prefixes(Feature.IDENTITY))
        raise UsageError(
            f"--join-with {join_with}",
            "is not a supported join method",
            next=f"use one of {', '.join(methods)}",
        )
    return method, token_file


def _create_peer_sources(ring: str, options: Mapping[str, Any], clouds: Clouds) -> list[PeerSource]:
    """Create the discovery sources that find members, or raise UsageError if there are none."""
    sources = create_sources(
        options["peers"], str(options["watch_file"] or ""), options["sources"], say, clouds=clouds
    )
    if not options["no_mdns"]:
        # This host is not a member yet, so it has neither a member ID nor an address to announce.
        temporary_id = secrets.token_bytes(16)
        no_address = ("", 0)
        sources.append(
            MdnsSource(
                ring_id(ring), temporary_id, no_address, lambda reason: say(f"mdns: {reason}")
            )
        )
    if not sources:
        raise UsageError(
            "--join-with",
            "needs the address of a member",
            next="add --peer HOST or --join dns:NAME",
        )
    return sources


async def _request_ring_key(
    method: str,
    ring: str,
    fingerprint: str,
    join_token: JoinToken | None,
    sources: list[PeerSource],
    clouds: Clouds,
) -> RingKey:
    async def create_proof(binding: bytes) -> dict[str, Any]:
        if join_token is not None:
            return {"kind": "token", **join_token.prove(binding)}
        return await clouds.get_provider(Feature.IDENTITY, method).identity.prove(method, binding)

    try:
        return await obtain_ring_key(
            Applicant(
                ring=ring, fingerprint=fingerprint, prove=create_proof, key=PrivateKey.generate()
            ),
            sources,
            say,
        )
    finally:
        await clouds.close()


def read_token(file: str, environ: Mapping[str, str]) -> JoinToken:
    """Read a join token from the file, or from the environment if `file` is empty.

    Raise NotFoundError if the token is missing, or FormatError if it is malformed.
    """
    if not file:
        if not (text := environ.get(TOKEN_VARIABLE)):
            raise NotFoundError(TOKEN_VARIABLE, "is not set", next="--join-with token:FILE")
        return JoinToken.parse(text, thing=TOKEN_VARIABLE)
    try:
        data = read_argument_bytes(file, limit=TOKEN_MAX)
    except NotFoundError:
        raise NotFoundError(
            f"join token {file}",
            "does not exist",
            next="run stead ring token create on a ring member",
        ) from None
    return JoinToken.parse(
        decode_secret_line(data, f"join token {file}"), thing=f"join token {file}"
    )
