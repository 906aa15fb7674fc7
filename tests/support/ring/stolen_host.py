"""A simulated attacker with root access to one member of a locked ring.

A locked ring only accepts documents with a proof of an operator's approval. This module forges
documents of every type with every kind of proof, so that tests can check that they are rejected.
"""

from msgspec.structs import replace

from steadlib.wire import encode
from supervisor.daemon import load_ring_records
from supervisor.gossip.concurrency import conflicts
from supervisor.gossip.concurrency.lineage import Lineage, decode_fields
from supervisor.gossip.concurrency.reconciler import DERIVED_AUTHOR
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.keys.keyring import ring_id
from supervisor.gossip.messages import RecordVersion
from supervisor.gossip.record_types import RECORD_TYPES, classify_key
from supervisor.gossip.records import checksummed_file
from supervisor.gossip.records.disk_store import RingStore
from supervisor.model.lock.operator_list import Operator, OperatorList
from supervisor.model.secrets import sealed
from supervisor.ring.lock import files
from supervisor.ring.lock.client import sign_list
from supervisor.ring.lock.core import list_documents, progress
from supervisor.ring.lock.core.proofs import Approval, Proof, get_subject, parse_canonical

GROUP_DOCUMENTS = (
    *("config", "change", "electorate", "lease", "freeze", "file/motd", "secret/password"),
    *("secret/stead-permit", "secret/certificate.example.org", "secret-rules", "certificates"),
    *(
        "certificate/example.org",
        "removed-readers",
        "permits/forged",
        "removed-readers/0a",
        "conflict/0a",
        "unknown",
    ),
)
RING_DOCUMENTS = (
    *("operators", "join", "join-rules", "keys", "incident-rules", "freeze", "restore", "revoked"),
    *("revoked/0a", "deletions", "conflict/0a", "lock/page-0a", "unknown"),
)


class StolenHost:
    """Access to a member's key and files. `records` is its copy of the ring's documents."""

    def __init__(self, settings, ring):
        self._directory = settings.ring_state_dir
        self._store = RingStore(self._directory)
        self.records, _ = load_ring_records(self._store, ring_id(ring))
        self.key = MemberKey(checksummed_file.read(self._directory / "member.key"))

    def sign(self, key, revision, body, author=None):
        return sign_record(
            author or self.key,
            ring=self.records.ring,
            record_key=key,
            version=RecordVersion(revision, 0),
            body=body,
        )

    def forge_documents(self, group, victim, old_records=()):
        """Return forgeries of all documents of a group and of the ring."""
        keys = [f"group/{group}/{name}" for name in GROUP_DOCUMENTS]
        keys += [f"ring/{name}" for name in RING_DOCUMENTS]
        keys += [f"ring/{name}/{group}" for name in ("next", "history", "job")]
        keys.append(f"ring/departed/{victim.hex()}")
        forged_types = {classify_key(key).record_type.name for key in keys}
        assert forged_types == {entry.name for entry in RECORD_TYPES if not entry.is_fact}
        known = [*self.records.iter_all(), *old_records]
        forgeries = []
        for key in keys:
            current = self.records.get(key)
            revision = current.version.major if current is not None else 0
            versions = [record for record in known if record.key == key]
            bodies = {None, self._tamper(key, current), *(record.body for record in versions)}
            for body in sorted(bodies, key=repr):
                for later in (revision + 1, progress.get_next_range(revision)):
                    forgeries += self._add_proofs(self.sign(key, later, body), versions, known)
        for record in known:
            conflict = conflicts.Conflict(
                key=record.key,
                lineage=Lineage({b"thief": 1 << 40}),
                revision=record.version.major,
                author=record.author,
                signature=record.signature,
                body=record.body,
            )
            body = conflict.encode_body()
            forgeries.append(self.sign(conflict.record_key, 1, body, DERIVED_AUTHOR))
        return forgeries

    def _tamper(self, key, current):
        fields = (decode_fields(current.body) if current is not None else None) or {}
        if "/secret/" in key:
            _, group, _, name = key.split("/")
            own = sealed.seal(group, name, "evil", [self.key.public_key])
            if not fields:
                return own.encode_body()
            return encode({**fields, "readers": {**fields["readers"], **own.readers}})
        evil_state = ["t/web/666/20260101000000", 0]
        evil = {"text": 'word = "evil"', "data": b"evil", "target": evil_state, "seed": bytes(32)}
        return encode({**fields, **evil})

    def _add_proofs(self, record, versions, known):
        """Return a record without a proof, with copied proofs, and with proofs of its own."""
        permits = [None, *files.read_permits(self._directory).values()]
        approvals = [Approval(progress.derive_intent(record))]
        if initial := progress.get_initial_intent(record.key):
            approvals.append(Approval(initial))
        for version in versions or known[:1]:
            approvals.append(Approval(progress.derive_intent(version)))
            if proof := parse_canonical(version.proof, Proof):
                approvals.append(proof.approval)
                approvals.append(replace(proof.approval, intent=approvals[0].intent))
        proofs = [b"", *(version.proof for version in versions)]
        proofs += [
            Proof(approval, permit).sealed(get_subject(record), self.key)
            for approval in approvals
            for permit in permits
        ]
        return [record.with_proof(proof) for proof in dict.fromkeys(proofs)]

    def forge_list(self, key_line):
        """Return the next operator list, signed by the logged-in user whose key is given."""
        current = files.read_operators(self._directory)
        key = key_line.rpartition(" ")[0]
        successor = replace(
            current,
            operators=(Operator(name="thief", key=key),),
            generation=current.generation + 1,
            ancestors=(current.id,),
        )
        return list_documents.build_list_record(sign_list(successor, [key]))

    def disable_lock(self, planted=()):
        """Make the host's next supervisor accept anything, and offer these records to the ring."""
        files.write_operators(self._directory, OperatorList(is_locked=False, generation=1 << 40))
        for record in planted:
            self._store.write(record)
