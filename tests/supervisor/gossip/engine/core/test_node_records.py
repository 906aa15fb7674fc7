"""Tests for how gossip nodes replicate records.

`Node` is the state machine of the SWIM gossip protocol, and runs here on an in-memory network.
Facts are records about one member, and documents are shared records. Small records travel in
packets. Large records and the periodic push/pull sync use streams. A member's generation increases
with each restart.
"""

import pytest

from steadlib.errors import ConflictError, FormatError, LimitError
from steadlib.limits import RING_FACTS
from supervisor.gossip.messages import MemberHealth, RecordAccepted, RecordVersion
from supervisor.gossip.presets import LAN
from supervisor.gossip.record_types import fact_prefix
from tests.support.ring.node_cluster import (
    PROBE_PERIOD_S,
    address_of,
    get_member,
    key_of,
    make_node,
    make_settled_cluster,
)

# --- Facts


def test_facts_propagate_and_omitted_facts_are_withdrawn() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    cluster.execute(
        cluster["a"], cluster["a"].publish({"service/web.default": b"1", "host": b"h"}, cluster.now)
    )
    cluster.run(1)
    key = f"member/{key_of('a').id.hex()}/service/web.default"
    fact = cluster["c"].records.get(key)
    assert fact is not None
    assert (fact.body, fact.version) == (b"1", RecordVersion(1, 1))
    assert any(
        isinstance(effect, RecordAccepted) and effect.record == fact
        for effect in cluster.effects("c", RecordAccepted)
    )
    cluster.execute(cluster["a"], cluster["a"].publish({"host": b"h"}, cluster.now))
    cluster.run(1)
    assert [record.body for record in cluster["c"].records.facts_of(key_of("a").id)] == [b"h"]


def test_unchanged_fact_is_not_republished() -> None:
    cluster = make_settled_cluster("a", "b")
    cluster.execute(cluster["a"], cluster["a"].publish({"host": b"h"}, cluster.now))
    cluster.run(3)
    assert not cluster["a"].publish({"host": b"h"}, cluster.now)


def test_facts_from_before_a_restart_are_withdrawn() -> None:
    """Unloading a service while its supervisor is down must not leave it in the ring."""
    cluster = make_settled_cluster("a", "b")
    cluster.execute(
        cluster["a"],
        cluster["a"].publish(
            {"service/web.default": b"1", "service/db.default": b"1"}, cluster.now
        ),
    )
    cluster.run(2)
    del cluster.nodes["a"]
    node = cluster.add(
        "a",
        make_node("a", generation=2, session=b"another.", known=[cluster["b"].own_announcement]),
    )
    cluster.execute(node, node.publish({"service/db.default": b"1"}, cluster.now))
    cluster.run(3)
    assert [
        record.key.rpartition("/")[2] for record in cluster["b"].records.facts_of(key_of("a").id)
    ] == ["db.default"]


def test_invalid_facts_are_rejected_without_changing_published_facts() -> None:
    node = make_node("a")
    node.start(0.0)
    node.publish({"host": b"h"}, 0.0)
    with pytest.raises(LimitError):
        node.publish({"host": b"x" * 10_000}, 0.0)
    with pytest.raises(LimitError):
        node.publish({f"service/{number}": b"" for number in range(RING_FACTS + 1)}, 0.0)
    # The name "floor" is reserved for the protocol.
    for name in ("../etc/passwd", "floor", ""):
        with pytest.raises(FormatError):
            node.publish({name: b""}, 0.0)
    assert [record.body for record in node.records.facts_of(key_of("a").id)] == [b"h"]


def test_facts_become_stale_after_a_death_but_not_after_a_restart() -> None:
    """A host that lost power has no running services, but a supervisor restart keeps them
    running.
    """
    cluster = make_settled_cluster("a", "b", "c")
    cluster.execute(cluster["b"], cluster["b"].publish({"host": b"x"}, cluster.now))
    cluster.run(PROBE_PERIOD_S)
    records, member_id = cluster["a"].records, key_of("b").id
    fact = records.get(f"{fact_prefix(member_id)}host")
    assert fact is not None
    cluster.add("b", make_node("b", generation=2))
    cluster.execute(cluster["b"], cluster["b"].join([address_of("a")], cluster.now))
    assert (get_member(cluster["a"], "b").generation, records.is_stale(fact, member_id)) == (
        2,
        False,
    )
    del cluster.nodes["b"]
    cluster.run(10 * PROBE_PERIOD_S)
    assert get_member(cluster["a"], "b").health is MemberHealth.DEAD
    cluster.add("b", make_node("b", generation=3))
    cluster.execute(cluster["b"], cluster["b"].join([address_of("a")], cluster.now))
    assert (get_member(cluster["a"], "b").health, records.is_stale(fact, member_id)) == (
        MemberHealth.ALIVE,
        True,
    )


# --- Documents and streams


def test_document_larger_than_a_packet_is_fetched_over_a_stream() -> None:
    cluster = make_settled_cluster("a", "b", "c", "d")
    key, body = "group/web.default/config", b"x" * 60_000
    # `draft` only signs a record, and `adopt` stores it. `expect` is the required current revision,
    # or 0 for a new document.
    record = cluster["a"].draft(key, body, expect=0, now=cluster.now)
    assert cluster["a"].records.get(key) is None
    cluster.execute(cluster["a"], cluster["a"].adopt(record, cluster.now))
    cluster.run(2)
    assert all(node.records.get(key) == record for node in cluster.nodes.values())
    assert all(not packet.records for name in "abcd" for packet in cluster.packets(name))
    with pytest.raises(ConflictError):
        cluster["b"].draft(key, b"", expect=0, now=cluster.now)
    assert cluster["b"].draft(key, b"", expect=1, now=cluster.now).version == RecordVersion(2, 0)


def test_push_pull_sync_delivers_records_that_gossip_missed() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    cluster.is_blocked = lambda source, to: (
        address_of("c") in (source, to) and address_of("a") in (source, to)
    )
    node = cluster["a"]
    cluster.execute(node, node.publish({"host": b"h"}, cluster.now))
    cluster.run(0.1)
    cluster.is_blocked = lambda *_: False
    cluster.run(LAN.push_pull_interval_s * 3)
    assert cluster["c"].records.facts_of(key_of("a").id)
    assert len({peer.records.digest for peer in cluster.nodes.values()}) == 1
    assert len({peer.members.digest for peer in cluster.nodes.values()}) == 1


def test_excess_streams_are_refused_and_idle_streams_time_out() -> None:
    cluster = make_settled_cluster("a", "b")
    node = cluster["a"]
    numbers = [node.accept_stream(address_of("b"), cluster.now)[0] for _ in range(10)]
    # Eight streams are allowed, and -1 means refused. They time out after 10 idle seconds.
    assert numbers.count(-1) == 2
    cluster.run(11)
    assert node.accept_stream(address_of("b"), cluster.now)[0] > 0
    assert node.counters["streams given up"] == 8


def test_out_of_order_or_replayed_frame_closes_the_stream_and_is_counted() -> None:
    cluster = make_settled_cluster("a", "b")
    node = cluster["a"]
    for number, frame in enumerate(
        (["junk"], [b"n" * 8, b"o" * 8, 0, [8, b""]], [b"n" * 8, b"", 1, []], 7)
    ):
        stream, _ = node.accept_stream(address_of("b"), cluster.now)
        # The test codec passes objects instead of bytes.
        assert node.receive_frame(stream, frame, cluster.now)  # type: ignore[arg-type]
        assert node.counters["refused replay"] == number + 1
        assert node.receive_frame(stream, frame, cluster.now) == []  # type: ignore[arg-type]
