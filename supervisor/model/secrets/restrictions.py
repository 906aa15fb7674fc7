"""Look up the hosts to which a certificate is restricted.

A restriction is the secret `tls-hosts.DOMAIN` of the reverse proxy's group. It has no value: its
readers are the only hosts that may order and decrypt the secret `certificate.DOMAIN`. Storing it as
a secret means that a locked ring requires an operator's signature for it, and that removed and
expelled hosts lose it.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from steadlib.errors import InputError
from supervisor.gossip.records.records import Records
from supervisor.model.secrets import sealed

CERTIFICATE_PREFIX: Final = "certificate."
RESTRICTION_PREFIX: Final = "tls-hosts."


def get_restriction_name(secret_name: str) -> str:
    """Return the name of the restriction that would apply to a secret, or "" if none can."""
    for prefix in (CERTIFICATE_PREFIX, RESTRICTION_PREFIX):
        if secret_name.startswith(prefix):
            return RESTRICTION_PREFIX + secret_name.removeprefix(prefix)
    return ""


def is_certificate_secret(secret_name: str) -> bool:
    """Return whether a secret holds a certificate, a restriction or a credential for orders."""
    return secret_name.startswith((CERTIFICATE_PREFIX, RESTRICTION_PREFIX, "certificate-"))


def is_restricted(secret_name: str, all_names: Collection[str]) -> bool:
    """Return whether a secret is a restricted certificate or a restriction."""
    return get_restriction_name(secret_name) in all_names


def get_allowed_readers(
    records: Records, group: str, secret_name: str
) -> frozenset[sealed.PublicKey] | None:
    """Return the only hosts that may read a secret, or None if it is not restricted."""
    if not (name := get_restriction_name(secret_name)):
        return None
    try:
        restriction = sealed.get_stored_secret(records, group, name)
    except InputError:
        return frozenset()
    return None if restriction is None else frozenset(restriction.readers)


def may_read(records: Records, group: str, secret_name: str, host: sealed.PublicKey) -> bool:
    """Return False if a restriction excludes the host from a secret."""
    allowed = get_allowed_readers(records, group, secret_name)
    return allowed is None or host in allowed
