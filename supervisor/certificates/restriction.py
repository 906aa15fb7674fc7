"""Apply the restriction of a certificate to certain hosts.

See model/secrets/restrictions.py for how the ring stores a restriction.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from supervisor.certificates.core.documents import secret_name
from supervisor.gossip.keys.identity import member_id
from supervisor.model.secrets import sealed
from supervisor.model.secrets.restrictions import get_allowed_readers, may_read

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort


def is_excluded(host: HostPort, group: str, name: str) -> bool:
    """Return whether a domain's certificate is restricted to other hosts."""
    return not may_read(host.records, group, secret_name(name), host.ring.identity.key.public_key)


def is_served_elsewhere(host: HostPort, group: str, name: str) -> bool:
    """Return whether a certificate is restricted to other hosts, of which one runs the group."""
    allowed = get_allowed_hosts(host, group, name) or ()
    return is_excluded(host, group, name) and any(
        member.sys.member_id in allowed for member in host.census.reachable_members(group)
    )


def get_allowed_hosts(host: HostPort, group: str, name: str) -> frozenset[str] | None:
    """Return the member IDs to which a certificate is restricted, or None if it is shared."""
    allowed = get_allowed_readers(host.records, group, secret_name(name))
    return None if allowed is None else frozenset(member_id(key).hex() for key in allowed)


def select_readers(
    host: HostPort, group: str, key: str, account_readers: Collection[sealed.PublicKey]
) -> Collection[sealed.PublicKey]:
    """Return the readers of a new secret.

    Any member of an unlocked ring can forge a restriction, so it never adds a reader.
    """
    allowed = get_allowed_readers(host.records, group, key)
    return account_readers if allowed is None else allowed.intersection(account_readers)
