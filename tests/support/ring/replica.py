"""An in-memory replica of the ring's records, for testing concurrent writes without a network."""

from functools import cache

from steadlib.wire import encode
from supervisor.gossip.concurrency import tables
from supervisor.gossip.concurrency.conflicts import Stage, list_open_conflicts
from supervisor.gossip.concurrency.lineage import parse_version
from supervisor.gossip.concurrency.reconciler import Reconciler
from supervisor.gossip.concurrency.writes import draft_write
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.records.records import Records


@cache
def make_key(name):
    return MemberKey(name.encode().ljust(32))


class Replica:
    """One host's record store, which uses the production code to write and merge."""

    def __init__(self, name):
        self.key = make_key(name)
        self.fallbacks = {}  # A disk also keeps the version before the current one.
        self.start_count = 0
        self.start([])

    def merge(self, record):
        before = self.records.get(record.key)
        if self.records.merge(record):
            if before is not None and before != self.records.get(record.key):
                self.fallbacks[record.key] = before
            for derived in self.reconciler.derive(record.key):
                self.merge(derived)

    def read_disk(self):
        return [*self.fallbacks.values(), *self.records.iter_all()]

    def restart(self):
        self.start(self.read_disk())

    def start(self, stored):
        self.start_count += 1
        self.records = Records(bytes(8), lambda *_: True)
        self.records.writer_id = self.key.id + bytes([self.start_count])
        self.reconciler = Reconciler(self.records)
        for record in stored:
            self.records.merge(record)
        for derived in self.reconciler.derive():
            self.merge(derived)

    def read(self, key):
        record = self.records.get(key)
        return parse_version(record).fields if record is not None else None

    def write(self, key, fields, *, requested=True):
        body = fields if isinstance(fields, bytes | None) else encode(fields)
        for record in draft_write(
            self.records, self.key, key, body, expect=None, requested=requested
        ):
            self.merge(record)
        return record

    def write_as_older_version(self, key, fields):
        """Write like an older Stead version, which does not record causal history."""
        body = None if fields is None else encode(fields)
        self.merge(self.records.draft_document(key, body, expect=None, author=self.key))

    def revoke(self, key, token_id):
        fields = self.read(key)
        del fields["tokens"][token_id]
        self.write(key, fields)
        rows = tables.build_revocations(key, [token_id])
        self.write(*tables.add_rows(self.records, tables.REVOKED_KEY, rows))

    def resolve(self, conflict):
        assert self.records.get(conflict.record_key).version.major == Stage.OPEN
        self.write(conflict.record_key, conflict.encode_resolution())

    @property
    def conflicts(self):
        return list_open_conflicts(self.records)

    def pull(self, other, rng=None):
        records = list(other.records.iter_all())
        if rng is not None:
            rng.shuffle(records)
        for record in records:
            self.merge(record)


def converge(*replicas, rng=None):
    """Exchange records between all replicas until their digests match."""
    for _ in range(10):
        if len({replica.records.digest for replica in replicas}) == 1:
            return
        for replica in replicas:
            for other in replicas:
                if other is not replica:
                    replica.pull(other, rng)
    raise AssertionError("the replicas do not converge")
