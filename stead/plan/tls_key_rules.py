"""Decide which hosts may read the keys of a project's certificates."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from supervisor.base.domain_names import can_be_certified
from supervisor.certificates.core.documents import DOMAIN_PATTERN, covers
from supervisor.certificates.messages import CertificateUser


def list_certificate_names(domains: Collection[str], known_names: Collection[str]) -> list[str]:
    """Return the project's domains, and the known wildcard names that cover one of them."""
    wildcards = (name for name in known_names if any(covers([name], domain) for domain in domains))
    names = {*filter(can_be_certified, domains), *wildcards}
    return sorted(filter(DOMAIN_PATTERN.fullmatch, names))


def choose_hosts(
    *,
    project_hosts: set[str],
    is_isolated: bool,
    other_users: Sequence[CertificateUser],
    allowed: set[str] | None,
    readers: set[str] | None,
) -> set[str] | None:
    """Return the member IDs to restrict a certificate to, or None if it is shared.

    `allowed` is the current restriction, and `readers` are the hosts that can decrypt the stored
    certificate. Each is None if it does not exist. Any ring member can claim to be one of
    `other_users` or forge a restriction, so neither gives a host a key that it cannot read yet.
    """
    if not is_isolated:
        return None
    if not other_users:
        return project_hosts
    if allowed is None:
        if not all(user.is_isolated for user in other_users):
            return None
        allowed = {member for user in other_users for member in user.members}
    return project_hosts | (allowed if readers is None else allowed & readers)
