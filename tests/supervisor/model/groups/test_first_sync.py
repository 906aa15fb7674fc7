"""Tests for deciding when a starting host has received all facts (gossiped records) of its
peers.
"""

from __future__ import annotations

from steadlib.wire import encode
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.messages import Record
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.facts import encode_facts
from supervisor.model.groups.first_sync import is_sync_complete
from tests.support.ring.records import PEER, THIRD, fact, make_record_store, make_sys_info, member


def make_facts(key: MemberKey, *members: GroupMember) -> list[Record]:
    return [
        fact(key, name, body)
        for name, body in encode_facts(members, make_sys_info(key), {})[0].items()
    ]


def test_sync_is_complete_if_no_peers_are_expected() -> None:
    assert is_sync_complete(make_record_store(), [], expects_peers=False)


def test_sync_is_incomplete_until_expected_peers_appear() -> None:
    assert not is_sync_complete(make_record_store(), [], expects_peers=True)


def test_sync_requires_all_facts_of_every_live_peer() -> None:
    peer_facts = [*make_facts(PEER, member(PEER), member(PEER, "api")), *make_facts(THIRD)]
    records = make_record_store()
    for record in peer_facts:
        assert not is_sync_complete(records, [PEER.id, THIRD.id], expects_peers=True)
        records.merge(record)
    assert is_sync_complete(records, [PEER.id, THIRD.id], expects_peers=True)
    assert is_sync_complete(records, [THIRD.id], expects_peers=True)


def test_peer_with_an_invalid_host_fact_does_not_block_sync() -> None:
    assert is_sync_complete(
        make_record_store([fact(PEER, "host", encode({"services": "many"}))]),
        [PEER.id],
        expects_peers=True,
    )
