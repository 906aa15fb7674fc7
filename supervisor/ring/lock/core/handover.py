"""Decide what the next operator list carries, so that changing the people changes nothing else."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from supervisor.gossip.engine.core.record_exchange import has_left
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.messages import Record
from supervisor.gossip.record_types import DEPARTED_KEY_PREFIX, departed_key, is_group_name
from supervisor.gossip.records.records import Records, content_hash
from supervisor.model.lock.operator_list import matches_any
from supervisor.model.lock.scopes import PERMIT_PREFIX, get_key_group
from supervisor.ring.lock.core import list_documents, progress
from supervisor.ring.lock.core.authority import Authority, list_recorded_groups, read_authority
from supervisor.ring.lock.core.loaded_groups import Updates, decide_delegation, read_loaded_groups
from supervisor.ring.lock.core.membership import Membership, iter_service_facts, list_claimed_groups
from supervisor.ring.lock.core.proofs import Intent, Proof, parse_canonical
from supervisor.ring.lock.core.trust import Trust, build_permit, build_precedence


def complete_authorities(
    trust: Trust, records: Records, open_groups: Collection[str], terminated: Collection[bytes] = ()
) -> dict[str, Authority]:
    """Return each group's authority under a list that leaves `open_groups` open.

    That is the stored authority, without the `terminated` hosts. The members of a
    group that is being closed are added, and so is what older versions and pins have not stored.
    """
    claims = list_claimed_groups(records)
    permits = set(_list_presented_permits(trust, records))
    permits |= {
        (key, group)
        for key, group in claims
        if build_permit(group, key).digest in trust.carried
        or (trust.is_open(group) and not matches_any(group, open_groups))
    }
    updates = list_update_settings(trust, records)
    authorities = {}
    for group in sorted(
        list_recorded_groups(records) | {group for _, group in permits} | updates.keys()
    ):
        stored = read_authority(trust, records, group)
        is_decided = trust.operators.is_locked and stored.follows_channel is not None
        authorities[group] = stored.change(
            add=[key for key, name in permits if name == group and not _has_left(records, key)],
            remove=terminated,
            follows_channel=None
            if is_decided
            else decide_delegation(updates.get(group, {}).values()),
        )
    return authorities


def list_update_settings(trust: Trust, records: Records) -> dict[str, dict[bytes, Updates | None]]:
    """Return how each permitted member is updated, or None if unknown, by group and public key."""
    known = {
        (key, group): updates
        for key, loaded in read_loaded_groups(records).items()
        for group, updates in loaded.groups.items()
    }
    for fact, member in iter_service_facts(records):  # Stored facts may have only these.
        if member.policy is not None and member.policy.approve:
            known.setdefault((fact.author, str(member.group)), Updates.APPROVAL)
    membership = Membership(trust, records)
    settings: dict[str, dict[bytes, Updates | None]] = {}
    for key, group in list_claimed_groups(records):
        if membership.may_run(key, group) and not _has_left(records, key):
            settings.setdefault(group, {})[key] = known.get((key, group))
    return settings


def _has_left(records: Records, public_key: bytes) -> bool:
    """Return whether a member has left the ring since it published its facts."""
    member = member_id(public_key)
    departure = records.get(departed_key(member))
    return departure is not None and all(
        has_left(departure, fact.version.major) for fact in records.facts_of(member)
    )


def _list_presented_permits(trust: Trust, records: Records) -> Iterator[tuple[bytes, str]]:
    """Yield the key and the group of each signed permit that a member has published for itself."""
    for key in records.keys("member/"):
        name = key.split("/", 2)[2]
        if not name.startswith(PERMIT_PREFIX) or (fact := records.get(key)) is None:
            continue
        group, proof = get_key_group(name), parse_canonical(fact.body or b"", Proof)
        permit = proof.permit if proof is not None else None
        is_own = permit is not None and permit.intent == build_permit(group, fact.author)
        if permit is not None and is_own and is_group_name(group) and trust.is_approved(permit):
            yield fact.author, group


def list_permit_digests(authorities: Iterable[Authority]) -> set[bytes]:
    return {build_permit(entry.group, key).digest for entry in authorities for key in entry.hosts}


def list_recorded_digests(authorities: Iterable[Authority]) -> set[bytes]:
    """Return the permits that the tables grant or withdraw, and that no list needs to inherit."""
    return {build_permit(entry.group, key).digest for entry in authorities for key in entry.rows}


def list_carried(
    trust: Trust, records: Records, authorities: Mapping[str, Authority]
) -> set[bytes]:
    """Return the digests that keep the permits and the documents valid under any operators."""
    digests = list_permit_digests(authorities.values())
    for record in _list_documents(trust, records):
        digests.add(content_hash(record))
        if record == records.get(record.key):
            authority = authorities.get(get_key_group(record.key))
            digests.update(intent.digest for intent in _list_intents(record, trust, authority))
    return digests


def list_new_digests(documents: Iterable[Record]) -> set[bytes]:
    """Return the digests that approve the documents that are published together with a list."""
    digests = set[bytes]()
    for record in documents:
        digests.add(content_hash(record))
        if progress.find_rule(record.key) is not None:
            digests.add(progress.derive_intent(record).digest)
    return digests


def is_complete(
    successor: Trust, trust: Trust, records: Records, terminated: Collection[bytes]
) -> bool:
    """Return whether everything that is valid now stays valid under the successor."""
    authorities = complete_authorities(trust, records, successor.operators.open_groups, terminated)
    return list_permit_digests(authorities.values()) <= successor.carried and all(
        successor.accepts(record, records) for record in _list_documents(trust, records)
    )


def _list_documents(trust: Trust, records: Records) -> Iterator[Record]:
    for key in (*records.document_keys(""), *records.keys(DEPARTED_KEY_PREFIX)):
        if not key.startswith(list_documents.PREFIX):
            yield from (record for record in records.history(key) if trust.accepts(record, records))


def _list_intents(record: Record, trust: Trust, authority: Authority | None) -> list[Intent]:
    if progress.find_rule(record.key) is None:
        return []
    approval = trust.find_approval(record) if trust.operators.is_locked else None
    if approval is not None:
        intent = approval.intent
    else:
        is_denied = authority is not None and authority.follows_channel is False
        intent = progress.derive_intent(record, follows_channel=not is_denied)
    is_in_first_range = 0 < intent.revision < progress.RANGE_SIZE
    return [intent, build_precedence(record.key)] if is_in_first_range else [intent]
