"""Build the intent of an operator's write."""

from __future__ import annotations

from msgspec.structs import replace

from supervisor.gossip.messages import Record
from supervisor.gossip.records.records import Records
from supervisor.model.lock.scopes import get_key_group
from supervisor.ring.lock.core import progress
from supervisor.ring.lock.core.authority import read_authority
from supervisor.ring.lock.core.proofs import Intent
from supervisor.ring.lock.core.trust import Trust


def build_intent(record: Record, trust: Trust, records: Records, named_release: str) -> Intent:
    """Return the intent of a version that has not been stored yet.

    `named_release` is the release that the operator has asked for, if any.
    """
    rule = progress.find_rule(record.key)
    previous = records.get(record.key)
    approval = trust.find_approval(previous) if previous is not None else None
    previous_intent = approval.intent if approval is not None else None
    if rule is not None and rule.is_rollback:
        fallbacks = progress.list_fallbacks(record, previous, previous_intent)
        return Intent(record.key, record.version.major, fallbacks)
    follows_channel = _follows_channel(record.key, trust, records, previous_intent)
    intent = progress.derive_intent(record, follows_channel=follows_channel)
    if rule is not None and rule.writer is progress.Writer.READER:
        fallback = progress.list_secret_fallback(record, previous_intent)
        return replace(intent, allowed=(*intent.allowed, *fallback))
    # A command such as `rollout pause` must not approve a release that a host has chosen.
    unapproved = _list_unapproved_releases(record.key, trust, records) - {named_release}
    releases = tuple(release for release in intent.releases if release not in unapproved)
    return replace(intent, releases=releases)


def _follows_channel(key: str, trust: Trust, records: Records, previous: Intent | None) -> bool:
    """Return whether a group's hosts may start rollouts of the releases in their channel."""
    if not key.endswith("/change"):
        return False
    delegation = read_authority(trust, records, get_key_group(key)).follows_channel
    if delegation is not None:
        return delegation
    # Until an operator decides, the hosts keep what they have. They may create the first rollout.
    return previous is None or progress.ANY_RELEASE in previous.allowed


def list_approved_releases(key: str, trust: Trust, records: Records) -> set[str]:
    """Return the releases that operators have approved in the stored versions of a rollout."""
    releases = set[str]()
    for record in records.history(key):
        if not record.proof:  # The version is from before the lock.
            releases.update(progress.list_releases(record))
        elif (approval := trust.find_approval(record)) is not None:
            releases.update(approval.intent.releases)
    return releases


def _list_unapproved_releases(key: str, trust: Trust, records: Records) -> set[str]:
    chosen = {name for record in records.history(key) for name in progress.list_releases(record)}
    return chosen - list_approved_releases(key, trust, records) if chosen else chosen
