"""Agent operations that manage a host's signing keys, ring keys and certificate keys."""

import json
import os
from secrets import token_hex

from hart.keys.cache import KeyCache, KeyKind, generate_ring_key, parse_key
from stead.hosts.agent.control import send
from stead.hosts.operations import ChooseAuthority, ExportRingKey, GenerateRingKey, ImportKey
from stead.project.agent.projects import ROOT
from supervisor.base import clock
from supervisor.features.certificates.cli.authority import (
    AUTHORITIES,
    TRUST_MAX,
    create_internal_authority,
)
from supervisor.features.certificates.cli.sealing import build_sealed_fields
from supervisor.features.certificates.core.documents import ACCOUNT_SECRET, INTERNAL_CA
from supervisor.features.certificates.messages import SetAuthority


def open_key_cache() -> KeyCache:
    return KeyCache.choose(ROOT, os.environ, option=None)


def import_key(request: ImportKey) -> None:
    """Store a public signing key or a ring key, unless it is revoked."""
    cache = open_key_cache()
    key = parse_key(request.key, thing="the key")
    key_name = key.key
    cache.demand_valid(key_name)
    cache.store(key)


def create_ring_key(request: GenerateRingKey) -> None:
    cache = open_key_cache()
    cache.store(generate_ring_key(request.ring, cache.free_revision(request.ring, clock.wall())))


def export_ring_key(request: ExportRingKey) -> bytes:
    return open_key_cache().latest(request.ring, KeyKind.RING).text().encode()


def choose_authority(request: ChooseAuthority) -> None:
    """Set a group's certificate authority (CA) to Stead's internal CA or to an ACME server.

    The CA's key or the ACME account is encrypted for the hosts in `request.readers`.
    `request.trust` holds additional CA certificates for verifying the ACME server, and
    `request.renew` names the certificates to issue again.
    """
    group = request.group
    readers = ",".join(request.readers)
    if request.authority == INTERNAL_CA:
        send(create_internal_authority(root=None, group=group, hosts=readers, renew=request.renew))
        return
    command = f"stead certificate authority {group} {request.authority} --agree-tos"
    default_root = None
    account = build_sealed_fields(
        default_root,
        group,
        ACCOUNT_SECRET,
        # Hosts remember this random seed, and accept only replacement accounts that refer to it.
        lambda: json.dumps({"seed": token_hex(16)}),
        readers,
        command_line=command,
    )
    # The authority is either a well-known name or the URL of an ACME directory.
    directory = AUTHORITIES.get(request.authority, request.authority)
    send(
        SetAuthority(
            directory=directory,
            trust=request.trust[:TRUST_MAX],
            renew=list(request.renew),
            **account,
        )
    )


OPERATIONS = (import_key, create_ring_key, export_ring_key, choose_authority)
