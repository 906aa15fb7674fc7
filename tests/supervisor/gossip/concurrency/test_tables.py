"""The shards of a locked ring's tables replace each other without losing a row."""

import random
from types import SimpleNamespace

import pytest

from steadlib.limits import RING_GENERATION_MAX
from supervisor.gossip.concurrency import tables
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.records.records import Records

KEY = "group/web.default/permits"
AUTHOR = MemberKey(bytes(32))


def create_replica():
    records = Records(bytes(8))
    records.set_guard(SimpleNamespace(is_locked=True, admit=bool, list_outranked=lambda _: []))
    return records


def receive(records, record):
    records.merge(record)
    for shard in tables.list_shards(records, KEY):
        if tables.find_replacement(records, shard):
            records.discard(shard)
    return record


def write(records, key, body):
    return receive(records, records.draft_document(key, body, expect=None, author=AUTHOR))


@pytest.mark.parametrize("seed", range(3))
def test_replicas_keep_the_same_shards_in_any_order(seed):
    chance, written = random.Random(seed), []
    replicas = [create_replica() for _ in range(3)]
    for _ in range(12):
        records = chance.choice(replicas)
        row = {bytes([chance.randrange(6)]): chance.choice([b"+", tables.WITHDRAWN])}
        written.append(write(records, *tables.add_rows(records, KEY, row)))
        receive(chance.choice(replicas), chance.choice(written))
    for records in replicas:
        for record in chance.sample(written, len(written)):
            receive(records, record)
        assert tables.read_rows(records, KEY) == tables.unite(map(tables.read_table, written))
        assert len(records) <= len(replicas)
    assert len({records.digest for records in replicas}) == 1


def test_withdrawn_rows_are_evicted_before_older_ones():
    records = create_replica()
    write(records, *tables.add_rows(records, KEY, {b"old": b"+"}))
    for batch in range(3):
        rows = {bytes([batch, number]): tables.WITHDRAWN for number in range(200)}
        write(records, *tables.add_rows(records, KEY, rows))
    assert len(records) == 1
    assert len(tables.read_rows(records, KEY)) == tables.WITHDRAWN_MAX + 1
    assert b"old" in tables.read_rows(records, KEY)


def test_a_withdrawal_shard_adds_no_row():
    records, rows = create_replica(), {b"a": (1, b"+"), b"b": (1, tables.WITHDRAWN)}
    write(records, *tables.build_shard(records, KEY, rows, tables.WITHDRAWAL_PREFIX))
    assert list(tables.read_rows(records, KEY)) == [b"b"]


def test_the_highest_sequence_number_does_not_block_later_rows():
    records = create_replica()
    write(records, *tables.build_shard(records, KEY, {b"a": (RING_GENERATION_MAX, b"+")}))
    write(records, *tables.add_rows(records, KEY, {b"b": b"+"}))
    assert set(tables.read_rows(records, KEY)) == {b"a", b"b"}
