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
from tests.support.seeds import scale_seeds

VALUE_KEYS = ("group/web.default/config", "group/web.default/file/a", "ring/join-rules")
TOKENS_KEY = "ring/operators"
STEPS = 40


class History:
    """A random sequence of operations on several replicas, with the expected outcome."""

    def __init__(self, seed):
        self.rng = Random(seed)
        self.hosts = [Replica(f"h{number}") for number in range(self.rng.randint(2, 5))]
        self.requests = {key: set() for key in VALUE_KEYS}
        # A tombstone (a deletion record) has no body to list the requests that it has seen, so the
        # model stores them here under the signature of the tombstone.
        self.tombstone_requests = {}
        self.resolved = set()
        # A write that follows a deletion before its lineage arrives may cause a needless conflict.
        self.uncertain_keys = set()
        self.created, self.revoked, self.signed_out = set(), set(), set()

    def get_seen_requests(self, record):
        if record is None:
            return set()
        if record.body is None:
            return self.tombstone_requests[record.signature]
        return set(parse_version(record).fields["seen"])

    def write_value(self, host, number):
        key = self.rng.choice(VALUE_KEYS)
        # A request comes from a user. Other writes are automatic and may be lost.
        is_requested = self.rng.random() < 0.7
        if (current := read_current(host.records, key)) and current.known_lineage is None:
            self.uncertain_keys.add(key)
        seen = self.get_seen_requests(host.records.get(key)) | ({number} if is_requested else set())
        if self.rng.random() < 0.15 and "config" not in key:
            tombstone = host.write(key, None, requested=is_requested)
            self.tombstone_requests[tombstone.signature] = seen
        else:
            clock = self.rng.uniform(0, 4e9)
            host.write(key, {"seen": sorted(seen), "at": clock}, requested=is_requested)
        if is_requested:
            self.requests[key].add(number)

    def change_tokens(self, host, number):
        tokens = (host.read(TOKENS_KEY) or {}).get("tokens", {})
        if not tokens or self.rng.random() < 0.6:
            token = {"until": self.rng.randrange(1 << 32), "of": ""}
            host.write(TOKENS_KEY, {"tokens": {**tokens, f"t{number}": token}})
            self.created.add(f"t{number}")
        elif self.rng.random() < 0.5:
            host.revoke(TOKENS_KEY, token_id := self.rng.choice(sorted(tokens)))
            self.revoked.add(token_id)
        else:
            del tokens[token_id := self.rng.choice(sorted(tokens))]
            host.write(TOKENS_KEY, {"tokens": tokens})
            self.signed_out.add(token_id)

    def resolve(self, host, _):
        for conflict in host.conflicts[:1]:
            self.resolved |= self.get_seen_requests(conflict.displaced)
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
        removed_tokens = {host: set() for host in self.hosts}
        for number in range(STEPS):
            host = self.rng.choice(self.hosts)
            before = self.list_tokens(host)
            (action,) = self.rng.choices(list(actions), weights=list(actions.values()))
            action(host, number)
            assert removed_tokens[host].isdisjoint(self.list_tokens(host)), (
                "a removed token has returned"
            )
            removed_tokens[host] |= before - self.list_tokens(host)
        converge(*self.hosts, rng=self.rng)
        self.check(self.hosts[0])

    def list_tokens(self, host):
        return set((host.read(TOKENS_KEY) or {}).get("tokens", {}))

    def check(self, host):
        removed_tokens = self.revoked | self.signed_out
        assert self.list_tokens(host) == self.created - removed_tokens
        for key in VALUE_KEYS:
            self.check_requests(host, key)

    def check_requests(self, host, key):
        """Check that each request is in effect, resolved by an operator, or shown as a conflict."""
        in_effect = self.get_seen_requests(host.records.get(key))
        accounted_for = in_effect | self.resolved
        for conflict in host.conflicts:
            if conflict.key != key:
                continue
            displaced = self.get_seen_requests(conflict.displaced)
            accounted_for.update(displaced)
            if key not in self.uncertain_keys:
                assert not displaced.issubset(in_effect), "spurious conflict"
        lost_requests = self.requests[key] - accounted_for
        assert not lost_requests, "a write was lost silently"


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
@pytest.mark.parametrize("first_seed", scale_seeds(range(10, 310, 100)))
def test_more_histories(first_seed):
    """Run three times as many seeds as the next test needs to detect every planted fault."""
    run_histories(range(first_seed, first_seed + 100))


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
