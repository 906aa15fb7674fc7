"""Recognize the members that run a version of Stead without the integrity features."""

from __future__ import annotations

from steadlib.errors import InputError
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.messages import MemberId
from supervisor.gossip.record_types import classify_key, fact_prefix
from supervisor.gossip.records.records import Records
from supervisor.model.groups.facts import HOST_FACT_NAME, INTEGRITY_FEATURE, read_version
from supervisor.model.secrets import sealed


def is_older_member(records: Records, member: MemberId) -> bool:
    """Return whether a member is known to lack lineages, confirmations and key fetches."""
    fact = records.get(f"{fact_prefix(member)}{HOST_FACT_NAME}")
    if fact is None or fact.body is None:
        return False
    try:
        version = read_version(fact)
    except InputError:
        return False
    return INTEGRITY_FEATURE not in version.supported_features


def has_older_reader(records: Records, key: str, body: bytes | None) -> bool:
    """Return whether a document is a secret that an older member can read.

    Such a member grants a secret to new hosts only if the record has no unknown field.
    """
    place = classify_key(key)
    if body is None or place is None or place.record_type.name != "secret":
        return False
    try:
        readers = sealed.parse(body).readers
    except InputError:
        return False
    return any(is_older_member(records, member_id(reader)) for reader in readers)
