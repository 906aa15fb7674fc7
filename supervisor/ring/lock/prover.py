"""Attach proofs to the documents that this host writes, and keep its permits."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Final

from steadlib.errors import DeniedError, InputError
from supervisor.gossip.concurrency import sets
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.messages import Record
from supervisor.gossip.records.records import NO_REVISION, Records
from supervisor.model.lock import scopes
from supervisor.model.lock.operator_list import matches_any
from supervisor.model.secrets import sealed
from supervisor.ring.lock import files
from supervisor.ring.lock.core import progress
from supervisor.ring.lock.core.intents import build_intent
from supervisor.ring.lock.core.progress import Writer
from supervisor.ring.lock.core.proofs import Approval, Proof, get_subject
from supervisor.ring.lock.core.trust import PERMIT_SECRET, build_permit
from supervisor.ring.lock.guard import RingLock
from supervisor.ring.lock.sessions import Signer, build_signature_error, get_signer

_ADVANCE_APPROVAL: Final = ContextVar[Approval | None]("advance approval", default=None)


@contextmanager
def building_on(approval: Approval | None) -> Iterator[None]:
    """Write a document as progress on an intent that an operator has signed in advance."""
    token = _ADVANCE_APPROVAL.set(approval)
    try:
        yield
    finally:
        _ADVANCE_APPROVAL.reset(token)


class Prover:
    """The writing side of the lock. `get_identity` returns this member's key."""

    def __init__(
        self, lock: RingLock, records: Records, get_identity: Callable[[], MemberKey]
    ) -> None:
        self._lock, self._records, self._get_identity = lock, records, get_identity
        self._permits = files.read_permits(lock.directory)
        self.permit_count = 0  # The number of times that the permits have changed.

    # --- Documents

    def find_signer(self, key: str) -> Signer | None:
        """Return the signer of the running command if it may write a key."""
        signer = get_signer()
        return signer if signer and self._lock.trust.covers(signer.grant, key) else None

    def is_request(self, key: str) -> bool:
        """Return whether a write to a set is an operator's, and so must not be lost silently."""
        return key in sets.ELEMENT_FIELDS and self.find_signer(key) is not None

    def choose_revision(self, key: str) -> int | None:
        """Return the revision for a write, or None if it is simply the next one."""
        if (approval := self._find_advance_approval(key)) is not None:
            return approval.intent.revision + 1
        rule = progress.find_rule(key)
        if rule is None or rule.is_rollback or self.find_signer(key) is None:
            return None
        current = self._records.get(key)
        return progress.get_next_range(current.version.major if current else NO_REVISION)

    def _find_advance_approval(self, key: str) -> Approval | None:
        """Return the approval of `building_on`, unless the document has reached its range."""
        approval, current = _ADVANCE_APPROVAL.get(), self._records.get(key)
        if approval is None or approval.intent.key != key or not self._lock.is_locked:
            return None
        is_ahead = current is None or current.version.major < approval.intent.revision
        return approval if is_ahead else None

    def prove(self, drafts: list[Record]) -> list[Record]:
        """Return the records of one write with their proofs, or raise DeniedError.

        The last record is the document. The others are omitted unless an operator makes the write.
        """
        if not self._lock.is_locked:
            return drafts
        *others, document = (draft.with_proof(self._build_proof(draft)) for draft in drafts)
        if not self._lock.accepts(document):
            raise self.build_denial(document.key)
        return [*filter(self._lock.accepts, others), document]

    def _build_proof(self, record: Record) -> bytes:
        trust = self._lock.trust
        if (signer := self.find_signer(record.key)) is not None:
            approval = signer.approve(build_intent(record, trust, self._records, signer.release))
            return Proof(approval).sealed(get_subject(record), signer.key)
        rule = progress.find_rule(record.key)
        if rule is None:
            return b""
        basis: Approval | None
        if (advance_approval := self._find_advance_approval(record.key)) is not None:
            basis = advance_approval
        elif (current := self._records.get(record.key)) is not None:
            basis = trust.find_approval(current)
        else:
            initial = progress.get_initial_intent(record.key)
            basis = Approval(initial) if initial is not None else None
        permit, key = None, self._get_identity()
        if rule.writer is Writer.GROUP_MEMBER:
            permit, key = self.find_permit(scopes.get_key_group(record.key)) or (None, key)
        elif rule.writer is Writer.READER:
            key = self._open_secret(record) or key
        return Proof(basis, permit).sealed(get_subject(record), key)

    def _open_secret(self, record: Record) -> MemberKey | None:
        """Return the key that proves that this host can read a secret."""
        with suppress(InputError):
            secret = sealed.parse(record.body or b"")
            if (data_key := sealed.open_data_key(secret, self._get_identity())) is not None:
                return sealed.derive_signing_key(data_key)
        return None

    def build_denial(self, key: str) -> DeniedError:
        signer = get_signer()
        if signer is None or not matches_any(key, signer.grant.scope):
            return build_signature_error(f"a change to {key}")
        group = scopes.get_key_group(key) or "all groups"
        return DeniedError(
            f"operator {signer.operator.name}",
            f"may not change {key}, which needs the role {scopes.get_key_role(key)} for {group}",
            next="ask an administrator; stead ring operators lists them",
            status=403,
        )

    # --- Permits

    @property
    def permits(self) -> Mapping[str, Approval]:
        """The permits that operators have signed for this host, by group."""
        return self._permits

    def store_permits(self, permits: dict[str, Approval]) -> None:
        files.write_permits(self._lock.directory, permits)
        self._permits = permits
        self.permit_count += 1

    def approve_permits(self, signer: Signer) -> dict[str, Approval]:
        """Return the permits that a grant gives this host, by group."""
        if any(map(scopes.is_declaration_key, signer.grant.scope)):
            return {}  # The declaration names the permitted hosts.
        public_key = self._get_identity().public_key
        return {
            scopes.get_key_group(key): signer.approve(
                build_permit(scopes.get_key_group(key), public_key)
            )
            for key in signer.grant.scope
            if key.startswith(scopes.PERMIT_PREFIX) and self._lock.trust.covers(signer.grant, key)
        }

    def find_permit(self, group: str) -> tuple[Approval | None, MemberKey] | None:
        """Return this host's permit for a group and the key that it entitles, if it has one."""
        trust, identity = self._lock.trust, self._get_identity()
        for permit in (self._permits.get(group), None):
            if trust.permits(group, identity.public_key, permit):
                return permit, identity
        secret = self._records.get(sealed.record_key(group, PERMIT_SECRET))
        if secret is None or (key := self._open_secret(secret)) is None:
            return None
        permit = trust.find_approval(secret)
        return (permit, key) if trust.permits(group, key.public_key, permit) else None

    def encode_permits(self, groups: Iterable[str]) -> dict[str, bytes]:
        """Return the facts that show this host's permits to the others, by name."""
        public_key = self._get_identity().public_key
        facts = {}
        for group in groups:
            permit, key = self.find_permit(group) or (None, self._get_identity())
            if permit is not None:
                proof = Proof(None, permit).sealed(public_key, key)
                facts[f"{scopes.PERMIT_PREFIX}{group}"] = proof
        return facts
