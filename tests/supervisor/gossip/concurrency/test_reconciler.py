"""Tests for merging concurrent writes to the ring's replicated documents.

They cover the algebraic merge laws and cases that the random tests in test_histories.py do not
reach. A lineage is a bounded version vector. A write that loses a merge is displaced and is
recorded as a conflict.
"""

from functools import reduce
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from steadlib.limits import RING_CONFIG_MAX
from steadlib.wire import decode_map, encode
from supervisor.gossip.concurrency import sets, tables
from supervisor.gossip.concurrency.conflicts import parse_conflict, preserve
from supervisor.gossip.concurrency.lineage import (
    SLOTS_MAX,
    Lineage,
    Version,
    combine,
    encode_body,
    parse_version,
)
from supervisor.gossip.concurrency.reconciler import DERIVED_AUTHOR
from supervisor.gossip.concurrency.writes import PARENT_SIZE, draft_write, get_body_limit
from supervisor.gossip.keys import expulsion, key_rotation
from supervisor.gossip.keys.identity import verify_record
from supervisor.gossip.keys.key_rotation import DOCUMENT_KEY, IssuedKey, RingKeys
from supervisor.gossip.records.records import content_hash
from tests.support.errors import raises_error
from tests.support.ring.replica import Replica, converge

FILE, TOKENS, JOIN = "group/web.default/file/a", "ring/operators", "ring/join"
RULES = "ring/incident-rules"
few_examples = settings(max_examples=30, deadline=None, derandomize=True)
short_bytes = st.binary(min_size=1, max_size=1)
lineages = st.builds(Lineage, st.dictionaries(short_bytes, st.integers(1, 9)), st.integers(0, 9))
table_values = st.dictionaries(short_bytes, st.tuples(st.integers(0, 3), short_bytes))
edits = st.lists(st.tuples(st.sampled_from("abcd"), st.sampled_from([None, 1, 2])), max_size=4)


def make_replicas(key, fields, count=2):
    """Return replicas that all start with the same document."""
    replicas = [Replica(f"h{number}") for number in range(count)]
    replicas[0].write(key, fields)
    converge(*replicas)
    return replicas


def assert_laws(merge, a, b, c):
    """Assert that `merge` is commutative, associative and idempotent."""
    assert merge(a, b) == merge(b, a)
    assert merge(merge(a, b), c) == merge(a, merge(b, c))
    assert merge(merge(a, b), b) == merge(a, b)


@few_examples
@given(lineages, lineages, lineages)
def test_lineages_form_a_semilattice(a, b, c):
    assert_laws(combine, a, b, c)
    assert combine(a, b).covers(a)


@few_examples
@given(table_values, table_values, table_values)
def test_tables_form_a_semilattice(a, b, c):
    def merge(*values):
        rows = decode_map(tables.encode_table(tables.REVOKED_KEY, *values), subject="")["rows"]
        return {row_id: tuple(row) for row_id, row in rows.items()}

    assert_laws(merge, a, b, c)


@few_examples
@given(st.tuples(edits, edits, edits))
def test_sets_form_a_semilattice(all_edits):
    replicas = make_replicas(TOKENS, {"tokens": {"a": {}, "b": {}}, "setting": 0}, count=3)
    for number, (replica, own_edits) in enumerate(zip(replicas, all_edits, strict=True)):
        for name, value in own_edits:
            fields = replica.read(TOKENS)
            if value is None:
                fields["tokens"].pop(name, None)
            elif name == "a":
                fields["setting"] = value
            else:
                fields["tokens"][f"{name}{number}"] = {}
            replica.write(TOKENS, fields)
    versions = [parse_version(replica.records.get(TOKENS)) for replica in replicas]

    def merge(first, second):
        merged = sets.merge_sets(first, second)
        return Version(versions[0].record, merged.fields, merged.lineage)

    assert_laws(merge, *versions)


def test_hosts_that_detect_the_same_conflict_derive_the_same_record():
    a, b, c = make_replicas(FILE, {"data": 0}, count=3)
    a.write(FILE, {"data": 1})
    b.pull(a)
    c.write(FILE, {"data": 2})
    c.write(FILE, {"data": 3})
    a.pull(c)
    b.pull(c)
    assert len(a.conflicts) == 1
    assert a.records.digest == b.records.digest


def test_a_resolved_conflict_stays_closed_when_a_host_with_the_displaced_write_returns():
    a, b, late = make_replicas(FILE, {"data": 0}, count=3)
    a.write(FILE, {"data": 1})
    late.pull(a)
    a.write(FILE, {"data": 2})
    for value in (3, 4, 5):
        b.write(FILE, {"data": value})
    converge(a, b)
    b.resolve(b.conflicts[0])
    b.write(FILE, {"data": 6})
    assert b.records.list_conflict_records() == []
    converge(a, b, late)
    assert (late.conflicts, late.read(FILE)) == ([], {"data": 6})


def test_user_requested_write_wins_over_automatic_writes():
    a, b = make_replicas(FILE, {"data": "old"})
    a.write(FILE, {"data": "new"})
    for _ in range(3):
        b.write(FILE, {"data": "old"}, requested=False)
    converge(a, b)
    assert (b.read(FILE), b.conflicts) == ({"data": "new"}, [])


def test_a_deleted_version_does_not_return_if_the_deletion_has_no_lineage():
    a, offline, old = make_replicas(FILE, {"data": "deleted"}, count=3)
    old.write_as_older_version(FILE, None)
    a.pull(old)
    a.write(FILE, {"data": "automatic"}, requested=False)
    converge(a, offline, old)
    assert offline.read(FILE) == {"data": "automatic"}


def test_many_writers_in_turn_cause_no_conflict():
    first, offline = make_replicas(FILE, {"data": 0})
    for number in range(SLOTS_MAX + 2):
        writer = Replica(f"writer{number}")
        writer.pull(first)
        writer.write(FILE, {"data": number})
        first.pull(writer)
    converge(first, offline)
    assert (offline.read(FILE), offline.conflicts) == ({"data": SLOTS_MAX + 1}, [])


def test_an_older_host_causes_no_conflict_and_does_not_hide_one():
    a, b, old = make_replicas(FILE, {"data": 0}, count=3)
    old.write_as_older_version(FILE, None)
    old.write_as_older_version(FILE, {"data": 1})
    converge(a, b, old)
    assert a.conflicts == []
    a.write(FILE, {"data": 2})
    b.write(FILE, {"data": 3})
    converge(a, b, old)
    old.write_as_older_version(FILE, {"data": 4})
    converge(a, b, old)
    assert len(a.conflicts) == 1


def test_an_older_host_cannot_bring_back_a_revoked_token_or_its_sessions():
    a, old = make_replicas(TOKENS, {"tokens": {"leaver": {}, "reader": {}}})
    a.revoke(TOKENS, "leaver")
    # s1 and s2 are sessions. `of` names the token that a session was derived from.
    stale = {"leaver": {}, "reader": {}, "s1": {"of": "leaver"}, "s2": {"of": "reader"}}
    for _ in range(3):
        old.write_as_older_version(TOKENS, {"tokens": stale})
    a.pull(old)
    assert set(a.read(TOKENS)["tokens"]) == {"reader", "s2"}


def test_a_token_that_an_older_host_has_revoked_is_not_restored():
    for name in "abcdef":  # The name decides which write wins the tie.
        a, old = make_replicas(TOKENS, {"tokens": {"leaver": {}}})
        a.write(TOKENS, {"tokens": {"leaver": {}, name: {}}})
        old.write_as_older_version(TOKENS, {"tokens": {}})
        has_old_won = old.records.is_superseded(a.records.get(TOKENS))
        converge(a, old)
        # The revocation holds if the older host's write wins. The new token survives either way.
        assert set(a.read(TOKENS)["tokens"]) == ({name} if has_old_won else {"leaver", name})


def test_concurrent_uses_of_a_join_token_are_counted_up_to_its_limit():
    replicas = make_replicas(JOIN, {"tokens": {b"t": {"uses": 3, "used": [b"first"]}}}, count=4)
    for number, replica in enumerate(replicas):
        replica.write(JOIN, {"tokens": {b"t": {"uses": 3, "used": [b"first", bytes([number])]}}})
    converge(*replicas)
    used = replicas[0].read(JOIN)["tokens"][b"t"]["used"]
    assert used[0] == b"first"
    assert len(set(used)) == 3  # Five hosts used the token, but its limit is three.
    assert replicas[0].conflicts == []


def test_settings_merge_by_field_and_only_the_same_field_conflicts():
    a, b = make_replicas(RULES, {"silences": [], "pages": "", "inhibit": True, "group_by": "group"})
    a.write(RULES, {"silences": [{"id": "1"}], "pages": "a", "inhibit": False, "group_by": "group"})
    b.write(RULES, {"silences": [{"id": "2"}], "pages": "b", "inhibit": True, "group_by": "host"})
    converge(a, b)
    rules = a.read(RULES)
    assert (len(rules["silences"]), rules["inhibit"], rules["group_by"]) == (2, False, "host")
    assert [conflict.field for conflict in a.conflicts] == ["pages"]


def test_a_union_that_is_too_large_keeps_the_tokens_that_expire_last():
    a, b = make_replicas(TOKENS, {"tokens": {}})
    for replica, start in ((a, 0), (b, 100)):
        tokens = {f"t{n}": {"until": n, "name": "x" * 500} for n in range(start, start + 100)}
        replica.write(TOKENS, {"tokens": tokens})
    converge(a, b)
    assert len(a.records.get(TOKENS).body) <= RING_CONFIG_MAX
    # `until` is the expiry time, so these are the last tokens of each replica to expire.
    assert {"t199", "t99"} <= a.read(TOKENS)["tokens"].keys()


def test_malformed_documents_raise_nothing():
    values = [
        b"",
        b"\x01",
        {"lineage": 1},
        {"lineage": {"seen": {b"x": -1}}},
        {"tokens": [1]},
        None,
    ]
    for key in (FILE, TOKENS, DOCUMENT_KEY, tables.REVOKED_KEY, "ring/conflict/a"):
        a, b = Replica("a"), Replica("b")
        for value in values:
            a.write(key, value)
            b.write(key, {"rows": 1, "tokens": {"a": 1}, "key": 2})
            converge(a, b)


def make_ring_key(number):
    return IssuedKey(f"{number:014}", bytes([number]) * 32)


def merge_key_changes(*changes):
    """Apply each list of steps on its own replica, starting with key 1, and merge the results."""
    first = make_ring_key(1)
    keys = RingKeys(first.id, (first,))
    replicas = make_replicas(DOCUMENT_KEY, key_rotation.encode_document(keys), len(changes))
    for replica, steps in zip(replicas, changes, strict=True):
        for count in range(1, len(steps) + 1):
            changed = reduce(lambda current, step: step(current), steps[:count], keys)
            replica.write(DOCUMENT_KEY, key_rotation.encode_document(changed))
    converge(*replicas)
    return key_rotation.parse_document(replicas[0].records.get(DOCUMENT_KEY).body)


def add_key(number):
    return lambda keys: key_rotation.add(keys, make_ring_key(number))


def use_key(number):
    return lambda keys: replace(keys, primary=make_ring_key(number).id)


def expel(number, member):
    """Return a step that expels member x, y or z and replaces all keys with key `number`."""
    remaining = {b"x" * 16, b"y" * 16, b"z" * 16} - {member * 16}
    return lambda keys: expulsion.expel(keys, make_ring_key(number), [member * 16], remaining)


def test_concurrently_added_keys_are_all_kept():
    keys = merge_key_changes([add_key(2), use_key(2)], [add_key(3), add_key(4), add_key(5)])
    assert (len(keys.keys), keys.primary) == (5, make_ring_key(2).id)


def test_a_key_that_the_expelled_member_may_have_seen_does_not_survive():
    keys = merge_key_changes([expel(2, b"x")], [add_key(3), use_key(3)])
    assert (keys.keys, keys.is_exposed) == ((make_ring_key(2),), False)
    assert make_ring_key(3).id in keys.removed


def test_concurrent_expulsions_exclude_both_members_and_call_for_another_key():
    keys = merge_key_changes([expel(2, b"x")], [expel(3, b"y")])
    # Each new key may be known to the member that the other side expelled, so the winner is
    # exposed. The roster stores 12 bytes of each remaining member's ID.
    assert (len(keys.keys), keys.is_exposed, keys.roster) == (1, True, b"z" * 12)


def test_a_host_that_is_restored_from_an_image_does_not_overwrite_its_later_write():
    restored, other = make_replicas(FILE, {"text": "imaged"})
    image = restored.read_disk()
    restored.write(FILE, {"text": "acknowledged"})
    converge(restored, other)
    restored.start(image)
    for text in ("one", "two"):
        restored.write(FILE, {"text": text})
    converge(restored, other)
    (conflict,) = other.conflicts
    assert parse_version(conflict.displaced).fields == {"text": "acknowledged"}


def write_after_restarts(replica, count):
    """Write `count` times. After a restart, a write takes a new slot in the lineage."""
    for number in range(count):
        replica.restart()
        replica.write(FILE, {"text": f"{replica.key.id.hex()} {number}"})


@pytest.mark.parametrize("writes_before_resolving", [0, SLOTS_MAX + 1])
def test_a_conflict_closes_although_the_lineage_is_full(writes_before_resolving):
    a, b = make_replicas(FILE, {"text": "first"})
    write_after_restarts(a, SLOTS_MAX + 1)
    converge(a, b)
    write_after_restarts(a, 2)
    write_after_restarts(b, 1)
    converge(a, b)
    write_after_restarts(a, writes_before_resolving)
    (conflict,) = a.conflicts
    a.resolve(conflict)
    write_after_restarts(a, 1)
    assert a.records.list_conflict_records() == []


def test_a_full_lineage_causes_no_needless_conflict():
    a, b, witness = make_replicas(FILE, {"text": "first"}, count=3)
    write_after_restarts(a, SLOTS_MAX + 1)
    converge(a, b, witness)
    write_after_restarts(a, 1)
    write_after_restarts(b, 2)
    witness.pull(a)
    witness.pull(b)
    write_after_restarts(a, 2)
    converge(a, b, witness)
    # Only b's write is displaced. The earlier write of a is covered by its later ones.
    assert [conflict.author for conflict in witness.conflicts] == [b.key.public_key]


def test_derived_records_are_signed_for_their_ring():
    replicas = make_replicas(FILE, {"text": "original"})
    for number, replica in enumerate(replicas):
        replica.write(FILE, {"text": str(number)})
    converge(*replicas)
    store = replicas[0].records
    (conflict,) = (
        record
        for record in map(store.get, store.keys(""))
        if record.author == DERIVED_AUTHOR.public_key
    )
    assert verify_record(conflict, store.ring)


def test_a_lineage_has_not_seen_the_first_write_of_an_unknown_writer():
    assert not Lineage({b"a": 1}, 0).has_seen((b"b", 1))


@pytest.mark.parametrize("fields", [{"data": 1}, None])
@pytest.mark.parametrize(("key", "group"), [(FILE, "web.default"), ("ring/freeze", "")])
def test_a_conflict_preserves_the_whole_displaced_record(key, group, fields):
    a, b = make_replicas(key, {"data": 0})
    lost = a.write(key, fields)
    for value in (2, 3):
        b.write(key, {"data": value})
    a.pull(b)
    (conflict,) = a.conflicts
    assert (conflict.displaced, conflict.is_deletion, conflict.group) == (lost, not fields, group)
    stored = a.records.get(conflict.record_key)
    assert stored.key.startswith(f"group/{group}/" if group else "ring/")
    assert parse_conflict(stored._replace(key="ring/conflict/0")) is None


def test_a_conflict_omits_content_that_does_not_fit():
    conflict = preserve(parse_version(Replica("a").write(FILE, {"data": 0})))
    large = replace(conflict, body=bytes(get_body_limit(conflict.record_key)))
    assert large.encode_body() == replace(conflict, body=None).encode_body()
    assert conflict.id != replace(conflict, key=TOKENS).id


def test_a_full_document_drops_its_stamps_before_its_lineage():
    lineage, fields = Lineage({b"a": 1}, stamps={b"entry": (b"a", 1)}), {"data": 0}
    whole = encode_body(fields, lineage, 999)
    assert encode_body(fields, lineage, len(whole)) == whole
    shorter = encode_body(fields, lineage, len(whole) - 1)
    assert shorter == encode_body(fields, Lineage({b"a": 1}), 999)
    assert encode_body(fields, lineage, len(shorter) - 1) == encode(fields)


def test_a_full_lineage_vouches_for_evicted_writes_only_together_with_a_listed_one():
    seen = {bytes([99 - revision]): revision for revision in range(5, SLOTS_MAX + 5)}
    full = combine(Lineage(seen), Lineage({b"old": 4}, gap=2))
    assert full == Lineage(seen, horizon=4, gap=2)
    assert full.includes(Lineage({b"old": 4, bytes([94]): 5}))
    assert full.includes(Lineage())
    assert not full.includes(Lineage({b"old": 4}))
    assert not full.includes(Lineage({b"unknown": 5, **seen}))
    assert not Lineage({b"a": 5}, horizon=4).includes(Lineage({b"old": 1, b"a": 5}))


def test_a_write_honors_revision_numbers_and_names_its_parent():
    replica, body = Replica("a"), encode({"data": 1})
    parent = replica.write(FILE, {"data": 0})
    arguments = (replica.records, replica.key, FILE)
    (record,) = draft_write(*arguments, body, expect=1, revision=7, requested=True)
    version = parse_version(record)
    assert (version.revision, *version.lineage.seen.values()) == (7, 7)
    assert version.lineage.parent == content_hash(parent)[:PARENT_SIZE]
    with raises_error("conflict", current=1):
        draft_write(*arguments, None, expect=0)


@pytest.mark.parametrize("has_seen", [True, False])
@pytest.mark.parametrize("sequel", [[], [{"data": 4}], [None]])
def test_a_deletion_that_outruns_its_lineage_loses_no_write(has_seen, sequel):
    a, b = make_replicas(FILE, {"data": 0})
    written = a.write(FILE, {"data": 1})
    if has_seen:
        b.pull(a)
    b.write(FILE, {"data": 2})
    for fields in (None, *sequel):
        a.merge(b.write(FILE, fields))
    a.pull(b)
    assert [conflict.displaced for conflict in a.conflicts] == ([] if has_seen else [written])
    assert not a.records.undecided


@pytest.mark.parametrize("key", [FILE, TOKENS])
def test_a_locked_ring_merges_nothing_and_forgets_a_settled_conflict(key):
    a, b = make_replicas(key, {"tokens": {}})
    for replica in (a, b):
        replica.records.set_guard(
            SimpleNamespace(is_locked=True, admit=bool, list_outranked=lambda _: [])
        )
    a.write(key, {"tokens": {"a": {}}})
    for _ in range(2):
        b.write(key, {"tokens": {}}, requested=False)
    a.pull(b)
    (conflict,) = a.conflicts
    a.resolve(conflict)
    a.write(key, {"tokens": {}})
    assert (a.records.get(conflict.record_key), a.records.list_conflict_records()) == (None, [])


def test_the_later_write_of_a_setting_wins_and_each_lost_setting_is_a_conflict():
    a, b = make_replicas(RULES, {"silences": []})
    a.write(RULES, {"silences": [], "one": 9, "two": 9, "same": 1})
    for value in (2, 1):
        winner = {"silences": [], "one": value, "two": value, "same": 1}
        b.write(RULES, winner)
    a.pull(b)
    assert (a.read(RULES), a.records.get(RULES).version) == (winner, (4, 0))
    assert {(conflict.field, conflict.author, conflict.body) for conflict in a.conflicts} == {
        (name, a.key.public_key, None) for name in ("one", "two")
    }


def test_concurrent_choices_of_the_primary_key_conflict():
    keys = tuple(map(make_ring_key, (1, 2, 3)))
    first, second, third = (key_rotation.encode_document(RingKeys(key.id, keys)) for key in keys)
    a, b = make_replicas(DOCUMENT_KEY, first)
    a.write(DOCUMENT_KEY, second)
    b.write(DOCUMENT_KEY, third)
    converge(a, b)
    assert [conflict.field for conflict in a.conflicts] == ["primary"]


def test_a_merge_has_not_seen_the_concurrent_write_of_an_older_host():
    a, b, old = make_replicas(TOKENS, {"tokens": {}}, count=3)
    a.write(TOKENS, {"tokens": {"a": {}}})
    b.write(TOKENS, {"tokens": {"b": {}}})
    old.write_as_older_version(TOKENS, {"tokens": {"old": {}}})
    converge(a, b)
    merged = sets.merge_sets(*(parse_version(host.records.get(TOKENS)) for host in (a, old)))
    assert set(merged.fields["tokens"]) == {"a", "b", "old"}
    assert all(map(merged.lineage.has_seen, merged.lineage.stamps.values()))


def test_another_deletion_does_not_end_the_wait_for_a_lineage():
    a, b = make_replicas(FILE, {"data": 0})
    lost = a.write(FILE, {"data": 1})
    b.write("ring/freeze", None)
    unrelated = b.records.get(tables.DELETIONS_KEY)
    b.write(FILE, {"data": 2})
    a.merge(b.write(FILE, None))
    a.merge(unrelated)
    a.pull(b)
    assert [conflict.displaced for conflict in a.conflicts] == [lost]
