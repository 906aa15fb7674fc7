"""The table of the hosts that may run a group in a locked ring."""

from supervisor.gossip.records.records import content_hash
from supervisor.model.lock.operators_file import parse_operators
from supervisor.ring.lock.core.authority import Authority, list_recorded_groups, read_authority
from supervisor.ring.lock.core.trust import Trust
from tests.support.ring.operator_keys import write_key
from tests.support.ring.records import ME, PEER, RING, THIRD, make_record_store, put

GROUP = "web.default"
BOTH = Authority(GROUP, {}).change(add=[ME.public_key, PEER.public_key], follows_channel=True)


def test_only_accepted_shards_count_and_a_withdrawal_permits_nothing(tmp_path) -> None:
    records, operators = make_record_store(), parse_operators(write_key(tmp_path, "ann"), "file")
    changed = BOTH.change(add=[THIRD.public_key], remove=[PEER.public_key])
    accepted = [
        put(records, *BOTH.build_shard(records)),
        put(records, *changed.build_withdrawal_shard(records)),
    ]
    put(records, *changed.build_shard(records))
    trust = Trust(RING, operators, frozenset(map(content_hash, accepted)), operators)

    authority = read_authority(trust, records, GROUP)
    assert (authority.hosts, authority.follows_channel) == ({ME.public_key}, True)
    assert list_recorded_groups(records) == {authority.group} == {GROUP}


def test_only_a_new_decision_changes_the_table() -> None:
    assert BOTH.change(add=[ME.public_key], remove=[THIRD.public_key], follows_channel=True) == BOTH
    assert BOTH.change(follows_channel=False).follows_channel is False
    assert Authority(GROUP, {}).follows_channel is None
