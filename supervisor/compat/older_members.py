"""Recognize the members that run a version of Stead without the integrity features."""

from __future__ import annotations

from msgspec.structs import replace

from steadlib.errors import InputError
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.messages import MemberId
from supervisor.gossip.record_types import classify_key
from supervisor.gossip.records.records import Records
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.groups.facts import HOST_FACT_NAME, INTEGRITY_FEATURE, read_version
from supervisor.model.secrets import sealed


def read_features(records: Records, member: MemberId) -> frozenset[str] | None:
    """Return the features that a member supports, or None if they are unknown."""
    fact = read_host_fact(records, member, HOST_FACT_NAME)
    if fact is None or fact.body is None:
        return None
    try:
        return read_version(fact).supported_features
    except InputError:
        return None


def is_older_member(records: Records, member: MemberId) -> bool:
    """Return whether a member is known to lack lineages, confirmations and key fetches."""
    features = read_features(records, member)
    return features is not None and INTEGRITY_FEATURE not in features


def remove_verifier(secret: bytes) -> bytes:
    return replace(sealed.parse(secret).without_history(), verifier=b"", admitted=b"").encode_body()


def has_older_reader(records: Records, key: str, body: bytes | None) -> bool:
    """Return whether a document is a secret that an older member can read.

    Such a member grants a secret to new hosts only if the record has no unknown field.
    """
    place = classify_key(key)
    if records.is_locked or body is None or place is None or place.record_type.name != "secret":
        return False
    try:
        readers = sealed.parse(body).readers
    except InputError:
        return False
    return any(is_older_member(records, member_id(reader)) for reader in readers)
