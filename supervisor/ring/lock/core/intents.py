"""Build the intent of an operator's write, and list what a new operator list must carry."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from supervisor.gossip.messages import Record
from supervisor.gossip.record_types import DEPARTED_KEY_PREFIX
from supervisor.gossip.records.records import Records, content_hash
from supervisor.model.lock.scopes import get_key_group
from supervisor.ring.lock.core import list_documents, progress
from supervisor.ring.lock.core.membership import (
    Membership,
    iter_service_facts,
    list_claimed_groups,
)
from supervisor.ring.lock.core.proofs import Intent
from supervisor.ring.lock.core.trust import Trust, build_permit, build_precedence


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
    """Return whether a group's hosts start rollouts of the releases in their channel."""
    if not key.endswith("/change"):
        return False
    group = get_key_group(key)
    membership = Membership(trust, records)
    facts = iter_service_facts(records, group)
    members = [member for fact, member in facts if membership.may_run(fact.author, group)]
    if any(member.policy is not None and member.policy.approve for member in members):
        return False
    if previous is not None and previous.revision and progress.ANY_RELEASE in previous.allowed:
        return True  # The depot may be unreachable just now.
    # The member that polls a depot publishes either the channel's head or why it has none.
    return any(member.channel_head or member.update_blocked_reason for member in members)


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


def list_carried(trust: Trust, records: Records) -> set[bytes]:
    """Return the digests that keep the ring's present state valid under any operators."""
    digests = {permit.digest for permit in _list_permits(trust, records)}
    for record in _list_documents(trust, records):
        digests.add(content_hash(record))
        if record == records.get(record.key):
            digests.update(intent.digest for intent in _list_intents(record, trust, records))
    return digests


def is_complete(successor: Trust, trust: Trust, records: Records) -> bool:
    """Return whether everything that is valid now stays valid under the successor."""
    membership = Membership(successor, records)
    return all(
        successor.accepts(record, records) for record in _list_documents(trust, records)
    ) and all(membership.may_run(*pair) for pair in _list_permitted(trust, records))


def _list_documents(trust: Trust, records: Records) -> Iterator[Record]:
    for key in (*records.document_keys(""), *records.keys(DEPARTED_KEY_PREFIX)):
        if not key.startswith(list_documents.PREFIX):
            yield from (record for record in records.history(key) if trust.accepts(record, records))


def _list_permitted(trust: Trust, records: Records) -> list[tuple[bytes, str]]:
    membership = Membership(trust, records)
    return [pair for pair in list_claimed_groups(records) if membership.may_run(*pair)]


def _list_permits(trust: Trust, records: Records) -> list[Intent]:
    return [build_permit(group, key) for key, group in _list_permitted(trust, records)]


def _list_intents(record: Record, trust: Trust, records: Records) -> list[Intent]:
    if progress.find_rule(record.key) is None:
        return []
    approval = trust.find_approval(record) if trust.operators.is_locked else None
    if approval is not None:
        intent = approval.intent
    else:
        follows_channel = _follows_channel(record.key, trust, records, None)
        intent = progress.derive_intent(record, follows_channel=follows_channel)
    is_in_first_range = 0 < intent.revision < progress.RANGE_SIZE
    return [intent, build_precedence(record.key)] if is_in_first_range else [intent]
