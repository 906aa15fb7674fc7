"""Prepare the secrets of a group whose reader rules admit new hosts to a locked ring."""

from __future__ import annotations

import secrets

from steadlib.errors import DeniedError, TrustError
from supervisor.base import clock
from supervisor.model.secrets import sealed
from supervisor.model.secrets.removed_readers import get_removed_readers
from supervisor.ring.lock.core.membership import list_claimed_groups
from supervisor.ring.lock.core.trust import PERMIT_SECRET
from supervisor.ring.member import Ring


async def ensure_permit_secret(ring: Ring, group: str) -> None:
    """Create the secret whose readers may run a group. Its value has no meaning."""
    records = ring.records
    if sealed.get_stored_secret(records, group, PERMIT_SECRET) is not None:
        return
    members = {
        public_key
        for public_key, claimed_group in list_claimed_groups(records)
        if claimed_group == group and ring.lock.membership.may_run(public_key, group)
    }
    readers = members - get_removed_readers(records, group)
    if readers:
        secret = sealed.seal(group, PERMIT_SECRET, secrets.token_hex(16), readers, at=clock.wall())
        key = sealed.record_key(group, PERMIT_SECRET)
        await ring.put(key, secret.encode_body(), expect=None, requested=True)


async def add_verifiers(ring: Ring) -> list[str]:
    """Encrypt again the secrets that older versions have stored, so that hosts can share them.

    Return the groups in which this host cannot read such a secret.
    """
    remaining = set[str]()
    for group, name, record, secret in list(sealed.iter_secrets(ring.records)):
        if secret.verifier:
            continue
        try:
            renewed = sealed.change_readers(secret, group, name, ring.identity.key)
        except (DeniedError, TrustError):
            remaining.add(group)
        else:
            await ring.put(record.key, renewed.encode_body(), expect=record.version.major)
    return sorted(remaining)
