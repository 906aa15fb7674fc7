"""Which members leave the ring when their lines are deleted."""

import pytest
from msgspec.structs import replace

from stead.plan.leaving_hosts import list_leaving_hosts
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.status_types import Convergence, FleetService
from supervisor.fleet.planning_messages import GroupFacts
from supervisor.model.private_network import NETWORK_GROUP
from tests.support.fleet_planning import GROUP, build_ring_state

MANAGED = {"web": FleetService(state=Convergence.CONVERGED)}
CHANGED_BY_HAND = {"web": FleetService(state=Convergence.MANUAL)}


def leaves(*groups, former_hosts=("h1",), jobs=(), **fields):
    state = build_ring_state(Declaration(), {name: GroupFacts(members=["h1"]) for name in groups})
    state.facts.jobs["h1"] = list(jobs)
    state.members["h1"] = replace(state.members["h1"], **fields)
    return bool(list_leaving_hosts(Declaration(former_hosts=former_hosts), state))


def test_a_former_host_leaves_if_the_fleet_manages_all_its_services():
    assert leaves()
    assert leaves(GROUP, NETWORK_GROUP, jobs=["web"], services=MANAGED)


@pytest.mark.parametrize(
    "fields",
    [{"former_hosts": ()}, {"is_reachable": False}, {"claimed_roles": ["web"]}],
)
def test_a_host_is_not_stopped_if_it_was_never_listed_is_unreachable_or_claims_a_role(fields):
    assert not leaves(**fields)


def test_a_host_stays_while_it_runs_something_that_the_fleet_does_not_manage():
    assert not leaves(GROUP, "blog.default", services=MANAGED)
    assert not leaves(jobs=["report"])
    assert not leaves(GROUP, services=CHANGED_BY_HAND)
