"""Model-based tests of concurrent writes, with random partitions, restarts and clock jumps.

Each value lists the numbers of the requests that it has seen, so the model does not depend on the
lineage (version vector) under test. Hosts exchange records only in random pairs, which simulates
constantly changing partitions.
"""

from random import Random

import pytest

from supervisor.gossip.concurrency import reconciler, sets
from supervisor.gossip.concurrency.lineage import Lineage, parse_version
from supervisor.gossip.concurrency.versions import read_current
from tests.support.ring.replica import Replica, converge

VALUES = ("group/web.default/config", "group/web.default/file/a", "ring/join-rules")
TOKENS = "ring/operators"
STEPS = 40


class History:
    """A random sequence of operations on several replicas, with the expected outcome."""

    def __init__(self, seed):
        self.rng = Random(seed)
        self.hosts = [Replica(f"h{number}") for number in range(self.rng.randint(2, 5))]
        self.requests = {key: set() for key in VALUES}
        self.seen_by_deletion = {}  # A deletion has no body that could carry the numbers.
        self.resolved = set()
        # A write that follows a deletion before its lineage arrives may cause a needless conflict.
        self.uncertain_keys = set()
        self.created, self.revoked, self.signed_out = set(), set(), set()

    def get_seen(self, record):
        if record is None:
            return set()
        if record.body is None:
            return self.seen_by_deletion[record.signature]
        return set(parse_version(record).fields["seen"])

    def write_value(self, host, number):
        key = self.rng.choice(VALUES)
        # A request comes from a user. Other writes are automatic and may be lost.
        is_requested = self.rng.random() < 0.7
        if (current := read_current(host.records, key)) and current.known_lineage is None:
            self.uncertain_keys.add(key)
        seen = self.get_seen(host.records.get(key)) | ({number} if is_requested else set())
        if self.rng.random() < 0.15 and "config" not in key:
            tombstone = host.write(key, None, requested=is_requested)
            self.seen_by_deletion[tombstone.signature] = seen
        else:
            clock = self.rng.uniform(0, 4e9)
            host.write(key, {"seen": sorted(seen), "at": clock}, requested=is_requested)
        if is_requested:
            self.requests[key].add(number)

    def change_tokens(self, host, number):
        tokens = (host.read(TOKENS) or {}).get("tokens", {})
        if not tokens or self.rng.random() < 0.6:
            token = {"until": self.rng.randrange(1 << 32), "of": ""}
            host.write(TOKENS, {"tokens": {**tokens, f"t{number}": token}})
            self.created.add(f"t{number}")
        elif self.rng.random() < 0.5:
            host.revoke(TOKENS, token_id := self.rng.choice(sorted(tokens)))
            self.revoked.add(token_id)
        else:
            del tokens[token_id := self.rng.choice(sorted(tokens))]
            host.write(TOKENS, {"tokens": tokens})
            self.signed_out.add(token_id)

    def resolve(self, host, _):
        for conflict in host.conflicts[:1]:
            self.resolved |= self.get_seen(conflict.displaced)
            host.resolve(conflict)

    def sync(self, host, _):
        host.pull(self.rng.choice(self.hosts), self.rng)

    def run(self):
        # The values are relative frequencies.
        actions = {
            self.write_value: 8,
            self.change_tokens: 4,
            self.sync: 7,
            self.resolve: 1,
            lambda host, _: host.restart(): 1,
        }
        ended = {host: set() for host in self.hosts}
        for number in range(STEPS):
            host = self.rng.choice(self.hosts)
            before = self.list_tokens(host)
            self.rng.choices(list(actions), list(actions.values()))[0](host, number)
            assert ended[host].isdisjoint(self.list_tokens(host)), "a removed token has returned"
            ended[host] |= before - self.list_tokens(host)
        converge(*self.hosts, rng=self.rng)
        self.check(self.hosts[0])

    def list_tokens(self, host):
        return set((host.read(TOKENS) or {}).get("tokens", {}))

    def check(self, host):
        assert self.list_tokens(host) == self.created - self.revoked - self.signed_out
        for key, requests in self.requests.items():
            in_effect = self.get_seen(host.records.get(key))
            shown = [self.get_seen(c.displaced) for c in host.conflicts if c.key == key]
            # Each request must be in effect, resolved by an operator, or shown as a conflict.
            assert requests <= in_effect.union(self.resolved, *shown), "a write was lost silently"
            if key not in self.uncertain_keys:
                assert not any(seen <= in_effect for seen in shown), "spurious conflict"


def run_histories(seeds):
    for seed in seeds:
        try:
            History(seed).run()
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise


def test_no_write_is_lost_and_nothing_revoked_returns():
    run_histories(range(10))


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 5000, 1000))
def test_five_thousand_histories(first):
    run_histories(range(first, first + 1000))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name", "fault"),
    [
        (Lineage, "covers", lambda *_: True),
        (Lineage, "includes", lambda *_: True),
        (reconciler.Reconciler, "_reconcile_value", lambda *_: ()),
        (sets, "stamp_entries", lambda *_: {}),
    ],
)
def test_the_model_detects_a_planted_fault(monkeypatch, owner, name, fault):
    monkeypatch.setattr(owner, name, fault)
    with pytest.raises(AssertionError):
        run_histories(range(100))
