"""Decide whether a locked ring accepts a document, and whether a host may run a group."""

from __future__ import annotations

from typing import Final, assert_never

from msgspec import Struct

from supervisor.gossip.concurrency import conflicts
from supervisor.gossip.concurrency.reconciler import DERIVED_AUTHOR
from supervisor.gossip.concurrency.versions import read_version
from supervisor.gossip.engine.core.record_exchange import has_left, parse_departure
from supervisor.gossip.keys.identity import member_id, sign_record, verify_record
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.gossip.record_types import CONFLICT, classify_key, departed_key
from supervisor.gossip.records.records import Records, content_hash
from supervisor.model.lock import scopes
from supervisor.model.lock.grants import Grant
from supervisor.model.lock.operator_list import Operator, OperatorList, matches_any
from supervisor.model.secrets import sealed
from supervisor.ring.lock.core import list_documents, progress
from supervisor.ring.lock.core.progress import Writer, claim_key
from supervisor.ring.lock.core.proofs import (
    Approval,
    Intent,
    Proof,
    get_subject,
    parse_canonical,
    verify_safely,
)

# The readers of this secret may run its group. That is how rules admit the hosts of Auto Scaling.
PERMIT_SECRET: Final = "stead-permit"  # noqa: S105
# The random ID that a ring's snapshots share. It has no other effect.
LINEAGE_KEY: Final = "ring/lineage"


def build_permit(group: str, public_key: bytes) -> Intent:
    """Return the intent that allows one host to run a group."""
    return Intent(f"{scopes.PERMIT_PREFIX}{group}", allowed=(claim_key(public_key),))


def build_precedence(key: str) -> Intent:
    """Return the intent that says that a document existed before the lock.

    Its revisions may be in the first range, so hosts must not treat it as their own.
    """
    return Intent(key, allowed=(progress.NEVER_ALLOWED,))


def _is_own_departure(record: Record, records: Records) -> bool:
    """Return whether a member is leaving. It may not undo its removal in this way."""
    if record.key != departed_key(member_id(record.author)):
        return False
    departure, stored = parse_departure(record), records.get(record.key)
    return departure is not None and not has_left(stored, departure.generation + 1)


class Trust(Struct, frozen=True, eq=False):
    """The operator list in effect, the digests that it carries, and the latest list known."""

    ring: bytes
    operators: OperatorList
    carried: frozenset[bytes]
    latest: OperatorList

    def accepts(self, record: Record, records: Records) -> bool:
        """Return whether a document is valid. Its author's signature has been verified."""
        if not self.operators.is_locked:
            return True
        if record.key.startswith(list_documents.PREFIX):
            return list_documents.is_wanted(record, self.ring, self.operators, self.latest)
        place = classify_key(record.key)
        if place is not None and place.record_type.name == CONFLICT:
            return self._accepts_conflict(record, records)
        if _is_own_departure(record, records):
            return True
        is_lineage = (record.key, record.version.major, record.proof) == (LINEAGE_KEY, 1, b"")
        return (is_lineage and record.body is not None) or self._is_authorized(record)

    def _is_authorized(self, record: Record) -> bool:
        if content_hash(record) in self.carried:
            return True
        proof = parse_canonical(record.proof, Proof)
        if proof is None or proof.approval is None or not proof.is_sealed(get_subject(record)):
            return False
        intent, grant = proof.approval.intent, proof.approval.grant
        if (intent.key, intent.revision) == (record.key, record.version.major):
            return grant is not None and grant.key == proof.key and self._is_granted(proof.approval)
        return (
            progress.continues(record, intent)
            and self.is_approved(proof.approval)
            and self._may_write_progress(record, proof, intent)
        )

    def _may_write_progress(self, record: Record, proof: Proof, intent: Intent) -> bool:
        rule = progress.find_rule(record.key)
        assert rule is not None
        match rule.writer:
            case Writer.GROUP_MEMBER:
                return self.permits(scopes.get_key_group(record.key), proof.key, proof.permit)
            case Writer.READER:
                return claim_key(proof.key) in intent.allowed
            case Writer.ANY_MEMBER:
                return proof.key == record.author
            case _:
                assert_never(rule.writer)

    def _accepts_conflict(self, record: Record, records: Records) -> bool:
        """Accept an operator's resolution, or exactly the record that a valid version leads to."""
        conflict = conflicts.parse_conflict(record)
        if conflict is None or conflicts.is_outdated(records, conflict):
            return False
        if self._is_authorized(record):
            return True
        displaced = conflict.displaced
        if not verify_record(displaced, self.ring) or not self._is_authorized(displaced):
            return False
        expected = conflicts.preserve(read_version(records, displaced))
        return bool(expected.lineage.seen) and record == sign_record(
            DERIVED_AUTHOR,
            ring=self.ring,
            record_key=expected.record_key,
            version=RecordVersion(int(conflicts.Stage.OPEN), 0),
            body=expected.encode_body(),
        )

    # --- Approvals

    def find_operator(self, grant: Grant) -> Operator | None:
        """Return the current operator who has signed a grant for this ring."""
        if (grant.ring, grant.lock_id) != (self.ring, self.operators.lock_id):
            return None
        return self.operators.find_operator(grant.signer)

    def covers(self, grant: Grant, key: str) -> bool:
        """Return whether a grant's scope and its operator's role allow writing a key."""
        operator = self.find_operator(grant)
        if operator is None or not matches_any(key, grant.scope):
            return False
        is_deletion_row = matches_any(key, [scopes.DELETIONS])
        role = operator.role if is_deletion_row else operator.get_role(scopes.get_key_group(key))
        return role.includes(scopes.get_key_role(key))

    def is_approved(self, approval: Approval) -> bool:
        intent = approval.intent
        if intent == progress.get_initial_intent(intent.key):
            return build_precedence(intent.key).digest not in self.carried
        return intent.digest in self.carried or self._is_granted(approval)

    def _is_granted(self, approval: Approval) -> bool:
        grant = approval.grant
        return (
            grant is not None
            and self.covers(grant, approval.intent.key)
            and verify_safely(grant.key, approval.intent.message, approval.signature)
        )

    def find_approval(self, record: Record) -> Approval | None:
        """Return the approval on which progress after this version must build."""
        proof = parse_canonical(record.proof, Proof)
        candidates = [proof.approval] if proof is not None and proof.approval is not None else []
        candidates += [
            Approval(progress.derive_intent(record, follows_channel=follows_channel))
            for follows_channel in (True, False)
        ]
        own = (approval for approval in candidates if approval.intent.key == record.key)
        return next(filter(self.is_approved, own), None)

    # --- Permits

    def is_open(self, group: str) -> bool:
        return not self.operators.is_locked or matches_any(group, self.operators.open_groups)

    def permits(self, group: str, key: bytes, permit: Approval | None = None) -> bool:
        """Return whether the holder of a key may run a group."""
        direct = build_permit(group, key)
        if self.is_open(group) or direct.digest in self.carried:
            return True
        return (
            permit is not None
            and permit.intent.key in (direct.key, sealed.record_key(group, PERMIT_SECRET))
            and claim_key(key) in permit.intent.allowed
            and self.is_approved(permit)
        )
