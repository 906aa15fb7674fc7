"""Prepare and protect the secrets through which reader rules admit new hosts to a locked ring."""

from __future__ import annotations

import secrets
from collections.abc import Collection

from steadlib.errors import DeniedError, TrustError
from steadlib.listing import summarize_names
from supervisor.base import clock
from supervisor.model.lock.operators_file import OPEN_GROUPS_KEYWORD
from supervisor.model.secrets import sealed
from supervisor.model.secrets.removed_readers import get_removed_readers
from supervisor.ring.admission.secret_permits import rules_key
from supervisor.ring.lock.core import replacement_hosts
from supervisor.ring.lock.core.membership import list_claimed_groups
from supervisor.ring.lock.core.trust import PERMIT_SECRET
from supervisor.ring.member import Ring


def has_rules(ring: Ring, group: str) -> bool:
    record = ring.records.get(rules_key(group))
    return record is not None and record.body is not None


def name_hosts(ring: Ring, public_keys: Collection[bytes]) -> str:
    members = (member for member in ring.members if member.announcement.public_key in public_keys)
    return summarize_names(sorted(member.display_name for member in members))


def build_permit_secret(ring: Ring, group: str) -> sealed.SealedSecret | None:
    """Return a new secret whose readers may run a group, unless a running host has the stored one.

    Its value has no meaning. If no permitted member is running, this host admits the first ones.
    """
    records = ring.records
    removed = get_removed_readers(records, group)
    live = {member.announcement.public_key for member in ring.members.list_live_members()} - removed
    stored = sealed.get_stored_secret(records, group, PERMIT_SECRET)
    readers = set(stored.readers if stored is not None else ())
    if readers & live:
        return None
    readers |= {
        public_key
        for public_key, claimed_group in list_claimed_groups(records)
        if claimed_group == group and ring.lock.membership.may_run(public_key, group)
    }
    if not readers & live:
        readers.add(ring.identity.key.public_key)
    if not (readers := readers - removed) & live:
        raise DeniedError(
            f"the rules of {group}",
            "would admit nobody, because no running host may read the group's secrets",
            next="run the command on a host that has not been removed from the readers",
        )
    return sealed.seal(group, PERMIT_SECRET, secrets.token_hex(16), readers, at=clock.wall())


def add_verifiers(ring: Ring) -> tuple[dict[str, sealed.SealedSecret], list[str]]:
    """Encrypt again the secrets that older versions have stored, so that hosts can share them.

    Return the new versions by key, and the groups in which this host cannot read such a secret.
    """
    renewed, remaining = {}, set[str]()
    for group, name, record, secret in sealed.iter_secrets(ring.records):
        if not secret.verifier:
            try:
                renewed[record.key] = sealed.change_readers(secret, group, name, ring.identity.key)
            except DeniedError, TrustError:
                remaining.add(group)
    return renewed, sorted(remaining)


def require_admission_kept(
    ring: Ring, group: str, *, deleted_secrets: Collection[str], deletes_rules: bool
) -> None:
    """Raise ConflictError if a change would keep Auto Scaling's new hosts out of a group."""
    records = ring.records
    deletes_secret = PERMIT_SECRET in deleted_secrets
    if ring.lock.trust.is_open(group) or not (deletes_secret or deletes_rules):
        return
    if sealed.get_stored_secret(records, group, PERMIT_SECRET) is None:
        return
    hosts = replacement_hosts.list_scaled_hosts(records, ring.lock.membership.may_run).get(
        group, {}
    )
    admits_now = replacement_hosts.can_obtain_secret(hosts, has_rules=has_rules(ring, group))
    admits_without_rules = replacement_hosts.can_obtain_secret(hosts, has_rules=False)
    if admits_now and (deletes_secret or not admits_without_rules):
        remedy = (
            f'replace the rules instead, or first add "{OPEN_GROUPS_KEYWORD} {group}" to the '
            "operators file and run stead ring lock FILE"
        )
        raise replacement_hosts.build_admission_error(group, name_hosts(ring, hosts), remedy)
