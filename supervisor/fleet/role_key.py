"""Keep a role's secrets across the loss of all its hosts, without showing them to other roles.

With `--role-key URL`, the hosts of a role share a key pair. The object store lets only them read
`URL.key` and write `URL.pub`. The key is a reader of the role's secrets like any host, so the
snapshot needs no decrypted values. A host proves that it has the role's key by signing its own
public key with it.

The *snapshot* is the copy of the ring's state in the object store, from which new hosts rebuild it.
A *reader* is a public key for which a secret is encrypted. An *admitted* reader was added because
of its role, and not by an operator.
"""

from __future__ import annotations

import secrets
from contextlib import suppress
from typing import Final

from steadlib.clouds.registry import Feature
from steadlib.errors import ConflictError, DeniedError, FormatError, TrustError, UnavailableError
from supervisor.api.host import Host
from supervisor.gossip.keys.identity import PUBLIC_KEY_SIZE, MemberKey, verify
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import SIGNATURE_SIZE
from supervisor.model.cloud import StoredObject
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.secrets import sealed
from supervisor.model.secrets.removed_readers import get_removed_readers
from supervisor.model.secrets.restrictions import get_allowed_readers
from supervisor.ring.admission.secret_permits import find_gone_readers
from supervisor.ring.lock.core.trust import PERMIT_SECRET

FACT_NAME: Final = "role-key"
PROOF_PREFIX: Final = b"stead role key"


def _open(host: Host, url: str) -> StoredObject:
    return host.clouds.get_provider(Feature.SNAPSHOTS, url.partition(":")[0]).stored_object(url)


async def _read(host: Host, url: str) -> tuple[bytes, str]:
    data, version = await _open(host, url).read(sealed.KEY_BYTES)
    if version and len(data) != sealed.KEY_BYTES:
        raise FormatError(url, "is not a role key", next="restore the object's previous version")
    return data, version


async def load(host: Host) -> MemberKey:
    """Return the key of this host's role. The role's first host creates it."""
    private_url, public_url = (host.settings.role_key + suffix for suffix in (".key", ".pub"))
    seed, version = await _read(host, private_url)
    if not version:
        seed = secrets.token_bytes(sealed.KEY_BYTES)
        if not await _open(host, private_url).write(seed, replacing=""):
            raise UnavailableError(private_url, "is being created by another host")
        host.journal.write("ring", "snapshot", f"created the role key {private_url}")
    key = MemberKey(seed)
    published, version = await _open(host, public_url).read(sealed.KEY_BYTES)
    if published != key.public_key:
        await _open(host, public_url).write(key.public_key, replacing=version)
    return key


async def fetch_public_key(host: Host, role: str) -> bytes:
    """Return the public key of any role, which is empty until its first host has started."""
    public_key, _ = await _read(host, f"{host.settings.role_key.rpartition('/')[0]}/{role}.pub")
    return public_key


def build_proof(host: Host, key: MemberKey) -> bytes:
    return key.public_key + key.sign(PROOF_PREFIX + host.ring.identity.key.public_key)


def read_proven_key(host: Host, member: RingMember) -> bytes:
    """Return the public role key whose private half a member has, or empty bytes."""
    fact = read_host_fact(host.records, member.id, FACT_NAME)
    if fact is None or fact.body is None or len(fact.body) != PUBLIC_KEY_SIZE + SIGNATURE_SIZE:
        return b""
    key, signature = fact.body[:PUBLIC_KEY_SIZE], fact.body[PUBLIC_KEY_SIZE:]
    return key if verify(key, PROOF_PREFIX + member.announcement.public_key, signature) else b""


async def share_secrets(host: Host, key: MemberKey) -> None:
    """Give this host the secrets of its role, and the role those that this host was given."""
    own_key = host.ring.identity.key
    pair = {own_key.public_key, key.public_key}
    # In a locked ring, a host needs a group's permit before it can share the group's certificates.
    stored = sorted(sealed.iter_secrets(host.records), key=lambda row: row[1] != PERMIT_SECRET)
    for group, name, record, secret in stored:
        removed = get_removed_readers(host.records, group)
        if len(pair & secret.readers.keys()) != 1 or pair & removed:
            continue
        if get_allowed_readers(host.records, group, name) is not None:
            continue  # An operator has restricted this certificate to particular hosts.
        # One write admits all hosts that were launched together.
        peers = (
            peer.announcement.public_key
            for peer in host.ring.list_peers()
            if read_proven_key(host, peer) == key.public_key
        )
        admitted = secret.list_admitted()
        hosts = sorted({own_key.public_key, *peers}.difference(removed, admitted))
        # The secret may have changed meanwhile or be invalid, or this host may have no permit.
        with suppress(ConflictError, DeniedError, TrustError):
            shared = sealed.change_readers(
                secret,
                group,
                name,
                key if key.public_key in secret.readers else own_key,
                add=[key.public_key, *hosts],
                gone=find_gone_readers(host.ring, group, secret),
                keeps_data_key=host.records.is_locked,
            ).with_admitted([*admitted, *hosts])
            await host.ring.put(record.key, shared.encode_body(), expect=record.version.major)
            host.journal.write("config", group, f"shared the secret {name} within this host's role")
