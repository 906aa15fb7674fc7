"""Agent operations that manage a host's signing keys, ring keys and certificate keys."""

import os

from hart.keys.cache import KeyCache, KeyKind, generate_ring_key, parse_key
from stead.hosts.certificates import build_authority_request
from stead.hosts.operations import ChooseAuthority, ExportRingKey, GenerateRingKey, ImportKey
from supervisor.base import clock
from supervisor.client.local_root import ROOT
from supervisor.client.local_supervisor import send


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
    send(build_authority_request(send, request))


OPERATIONS = (import_key, create_ring_key, export_ring_key, choose_authority)
