"""An empty leader may create a service's data only if no other host can have it."""

import pytest
from msgspec.structs import replace

from supervisor.cluster.lease.core.founding import find_possible_data_hosts, has_other_elector_data
from supervisor.cluster.lease.core.lease import Snapshot
from supervisor.gossip.messages import MemberHealth
from tests.support.ring.lease_table import FULL_ELECTORATE, IDS
from tests.support.ring.records import PEER, member

LEADER, TOKEN = IDS[0], 7
EMPTY = Snapshot(is_empty=True, holder=LEADER, holder_token=TOKEN)


@pytest.mark.parametrize(
    "vote", [None, replace(EMPTY, is_empty=False), replace(EMPTY, holder_token=6)]
)
def test_an_elector_may_have_data_unless_it_denies_that_under_this_lease(vote) -> None:
    votes = {IDS[1]: EMPTY} | ({IDS[2]: vote} if vote else {})
    assert find_possible_data_hosts(LEADER, TOKEN, FULL_ELECTORATE, votes, []) == [IDS[2]]


@pytest.mark.parametrize(
    ("fields", "hosts"),
    [
        ({}, [PEER.id]),
        ({"awaits_data": True}, []),
        ({"awaits_data": True, "host_health": MemberHealth.DEAD}, [PEER.id]),
    ],
)
def test_another_member_may_have_data_unless_it_is_reachable_and_waits(fields, hosts) -> None:
    votes, members = dict.fromkeys(IDS, EMPTY), [member(**fields)]
    assert find_possible_data_hosts(LEADER, TOKEN, FULL_ELECTORATE, votes, members) == hosts


def test_a_host_yields_only_to_the_data_of_others() -> None:
    votes = {IDS[0]: EMPTY, IDS[1]: Snapshot()}
    assert has_other_elector_data(IDS[0], votes)
    assert not has_other_elector_data(IDS[1], votes)
