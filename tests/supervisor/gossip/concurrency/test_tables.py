"""Tests for the replicated tables of a locked ring (a ring that only accepts authorized writes).

A table is stored as several records, called shards. A shard may replace another only if no row is
lost. A row maps an ID to (sequence number, data). In a table of permits, a 32-byte ID is a host's
key, `b"+"` lets that host run the service, and `WITHDRAWN` cancels the permit.
"""

import random
from types import SimpleNamespace

import pytest

from steadlib.limits import RING_GENERATION_MAX
from supervisor.gossip.concurrency import tables
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.records.records import Records
from supervisor.ring.lock.core.authority import CAPACITY, Authority

KEY = "group/web.default/permits"
AUTHOR = MemberKey(bytes(32))


def create_replica(number=0):
    records = Records(bytes(8))
    records.writer_id = bytes([number])
    records.set_guard(SimpleNamespace(is_locked=True, admit=bool, list_outranked=lambda _: []))
    return records


def receive(records, record):
    records.merge(record)
    for shard in tables.list_shards(records, KEY):
        if any(tables.iter_replacements(records, shard)):
            records.discard(shard)
    return record


def write(records, key, body):
    return receive(records, records.draft_document(key, body, expect=None, author=AUTHOR))


@pytest.mark.parametrize("seed", range(3))
def test_replicas_keep_the_same_shards_in_any_order(seed):
    rng, written = random.Random(seed), []
    replicas = [create_replica(number) for number in range(3)]
    for _ in range(12):
        records = rng.choice(replicas)
        row = {bytes([rng.randrange(6)]): rng.choice([b"+", tables.WITHDRAWN])}
        written.append(write(records, *tables.add_rows(records, KEY, row)))
        receive(rng.choice(replicas), rng.choice(written))
    for records in replicas:
        for record in rng.sample(written, len(written)):
            receive(records, record)
        assert tables.read_rows(records, KEY) == tables.unite(map(tables.read_table, written))
        assert len(records) <= len(replicas)
    assert len({records.digest for records in replicas}) == 1


def test_withdrawn_rows_are_evicted_once_no_shard_has_the_original_rows():
    records = create_replica()
    hosts = [number.to_bytes(32) for number in range(300)]
    write(records, *tables.add_rows(records, KEY, dict.fromkeys([b"old", *hosts], b"+")))
    for batch in (hosts[:200], hosts[200:]):
        rows = tables.extend(tables.read_rows(records, KEY), dict.fromkeys(batch, tables.WITHDRAWN))
        withdrawn = tables.select_withdrawn(rows)
        write(records, *tables.build_shard(records, KEY, withdrawn, tables.WITHDRAWAL_PREFIX))
    for row_id in (b"one", b"two"):
        write(records, *tables.add_rows(records, KEY, {row_id: b"+"}))
    rows = tables.read_rows(records, KEY)
    assert rows.keys() - tables.select_withdrawn(rows) == {b"old", b"one", b"two"}
    # One shard remains, with the three live rows and the maximum number of withdrawn rows.
    assert (len(records), len(rows)) == (1, tables.WITHDRAWN_MAX + 3)


def test_a_full_table_replaces_the_shard_whose_oldest_row_it_has_evicted():
    records, key = create_replica(), tables.DELETIONS_KEY
    rows = {bytes([number]): b"" for number in range(tables.CAPACITIES["deletions"])}
    first = write(records, *tables.add_rows(records, key, rows))
    second = write(records, *tables.add_rows(records, key, {b"new": b""}))
    assert tables.replaces(second, first)
    assert not tables.replaces(first, second)


def test_a_withdrawal_shard_only_withdraws_hosts():
    """A row that grants a permit, or whose ID is not a host's key, is ignored."""
    records, withdrawn = create_replica(), (1, tables.WITHDRAWN)
    rows = {b"a" * 32: (1, b"+"), b"b" * 32: withdrawn, b"channel": withdrawn}
    write(records, *tables.build_shard(records, KEY, rows, tables.WITHDRAWAL_PREFIX))
    assert list(tables.read_rows(records, KEY)) == [b"b" * 32]


def test_the_highest_sequence_number_does_not_block_later_rows():
    records = create_replica()
    write(records, *tables.build_shard(records, KEY, {b"a": (RING_GENERATION_MAX, b"+")}))
    write(records, *tables.add_rows(records, KEY, {b"b": b"+"}))
    assert set(tables.read_rows(records, KEY)) == {b"a", b"b"}


def test_a_full_table_of_permits_fits_and_keeps_its_delegation():
    """The delegation is the `follows_channel` setting. It is the oldest row, but is not evicted."""
    records = create_replica()
    authority = Authority("web.default", {}).change(follows_channel=False)
    authority = authority.change(add=[number.to_bytes(32) for number in range(CAPACITY - 1)])
    write(records, *authority.change(add=[b"n" * 32]).build_shard(records))
    assert Authority("web.default", tables.read_rows(records, KEY)).follows_channel is False


def test_the_later_row_wins_in_either_order():
    granted = tables.extend({}, {b"host": b"+"})
    withdrawn = tables.extend(granted, {b"host": tables.WITHDRAWN})
    for order in ([granted, withdrawn], [withdrawn, granted]):
        assert tables.unite(order) == {b"host": (2, tables.WITHDRAWN)}


def test_two_writers_of_the_same_rows_create_two_shards_of_which_one_remains():
    first, second = (
        write(records, *tables.add_rows(records, KEY, {b"host": b"+"}))
        for records in map(create_replica, (1, 2))
    )
    assert tables.replaces(first, second) != tables.replaces(second, first)
