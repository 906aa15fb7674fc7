"""Whether a host knows its ring again, after a start."""

from __future__ import annotations

from steadlib.wire import encode
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.messages import Record
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.facts import encode_facts
from supervisor.model.groups.first_sync import is_sync_complete
from tests.support.ring.records import PEER, THIRD, fact, member, records_with, sys_of


def told(key: MemberKey, *members: GroupMember) -> list[Record]:
    return [
        fact(key, name, body) for name, body in encode_facts(members, sys_of(key), {})[0].items()
    ]


def test_who_was_alone_waits_for_nobody() -> None:
    assert is_sync_complete(records_with(), [], expects_peers=False)


def test_who_had_company_waits_for_it() -> None:
    assert not is_sync_complete(records_with(), [], expects_peers=True)


def test_every_living_member_is_to_have_told_everything() -> None:
    """A sync that has brought half of it is not enough, in whatever order it comes."""
    theirs = [*told(PEER, member(PEER), member(PEER, "api")), *told(THIRD)]
    records = records_with()
    for record in theirs:
        assert not is_sync_complete(records, [PEER.id, THIRD.id], expects_peers=True)
        records.merge(record)
    assert is_sync_complete(records, [PEER.id, THIRD.id], expects_peers=True)
    assert is_sync_complete(records, [THIRD.id], expects_peers=True)


def test_who_tells_nonsense_is_not_waited_for() -> None:
    assert is_sync_complete(
        records_with([fact(PEER, "host", encode({"services": "many"}))]),
        [PEER.id],
        expects_peers=True,
    )
