"""How a fleet's private network is compared with its declaration, and how its traffic moves."""

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from hart.toml import dumps
from stead.hosts import network_rules
from stead.plan import network_plan
from stead.plan.network_plan import NetworkPlan, choose_first_movers, list_lines, plan_network
from stead.project.configuration.project_file import NAME_PATTERN
from steadlib.errors import FormatError
from supervisor.features.private_network.rules import NetworkConfig, TunnelStatus
from supervisor.fleet.core.declaration import ConfigScope, DeclaredService, Protection
from supervisor.fleet.planning_messages import GroupFacts
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.private_network import FLEET_NETWORK, NETWORK_GROUP
from tests.support.fleet.ring_states import MEMBER_IDS, build_state

WEB, DB = BOTH = tuple(MEMBER_IDS.values())
API = frozenset({"api.default"})
OFF = replace(
    build_state().fleet.declaration, services={"api": DeclaredService('ident = "acme/api"', ())}
)
ON = replace(OFF, protection=Protection(private_network=True))


def build_config(users, *, groups=API, name=FLEET_NETWORK):
    statuses = {member: TunnelStatus(member) for member in BOTH}
    config = network_rules.with_peers(NetworkConfig(), name, statuses)
    return network_rules.with_users(config, name, users, groups)


def build_ring(config, serving=BOTH):
    facts = GroupFacts(members=list(BOTH), serving=list(serving), config=dumps(to_builtins(config)))
    return build_state({NETWORK_GROUP: facts})


def test_no_project_can_have_the_name_of_the_network():
    assert not NAME_PATTERN.fullmatch(FLEET_NETWORK)


@pytest.mark.parametrize(
    ("declaration", "state"),
    [
        (ON, build_ring(build_config(BOTH))),
        (OFF, build_state()),
        (OFF, build_ring(build_config(BOTH, name="blog"))),  # A project's tunnels stay.
    ],
)
def test_a_network_that_matches_the_file_has_no_steps(declaration, state):
    assert not list(list_lines(plan_network(declaration, state, BOTH, ()), state))


def test_a_new_network_gets_all_usable_hosts_and_groups():
    plan = plan_network(ON, build_state(), [WEB], ())
    assert plan == NetworkPlan(groups=API, added_groups=API, joining=frozenset({WEB}))


def test_an_unreachable_host_keeps_its_place_until_it_leaves_the_file():
    state = build_ring(build_config(BOTH), serving=[WEB])
    assert plan_network(ON, state, [WEB], [DB]) == NetworkPlan(groups=API)
    smaller = replace(ON, hosts={"me@web": ON.hosts["me@web"]})
    assert plan_network(smaller, state, [WEB], [DB]).leaving == {DB}


@pytest.mark.parametrize(("serving", "unlinked"), [([WEB], []), (BOTH, [DB])])
def test_a_stopped_tunnel_or_a_broken_link_is_repaired(serving, unlinked):
    assert plan_network(ON, build_ring(build_config(BOTH), serving), BOTH, unlinked).broken == {DB}


def test_the_groups_follow_the_file():
    plan = plan_network(ON, build_ring(build_config(BOTH, groups=["old.default"])), BOTH, ())
    assert (plan.added_groups, plan.removed_groups) == (API, {"old.default"})


@pytest.mark.parametrize("users", [BOTH, ()])
def test_turning_the_network_off_needs_confirmation_also_after_an_interruption(users):
    state = build_ring(build_config(users))
    plan = plan_network(OFF, state, BOTH, ())
    assert (plan.is_turned_off, plan.leaving) == (True, {*BOTH})
    assert [step.is_removal for step in list_lines(plan, state)] == [True]


def test_a_tunnel_without_a_network_is_unloaded():
    config = network_rules.without_peers(build_config(BOTH), FLEET_NETWORK, BOTH)
    assert plan_network(OFF, build_ring(config), [DB], ()).idle == {DB}


def test_the_file_must_not_configure_the_tunnel():
    scopes = {NETWORK_GROUP: ConfigScope(has_table=True)}
    network_plan.check_names(replace(OFF, config_scopes=scopes), "fleet.toml")
    with pytest.raises(FormatError):
        network_plan.check_names(replace(ON, config_scopes=scopes), "fleet.toml")


@pytest.mark.parametrize(
    ("joining", "groups", "first"),
    [
        ("abc", ["abc", "abc"], "a"),
        ("abcd", ["ab", "cd", "ac"], "ad"),
        ("ab", ["a", "b"], ""),
        ("bc", ["abc"], ""),  # The member a has moved already.
    ],
)
def test_a_part_of_each_group_moves_first(joining, groups, first):
    assert choose_first_movers(set(joining), groups) == set(first)


@pytest.mark.parametrize(
    "change", [{"address": "192.0.2.1"}, {"ready": False}, {"awaits_restart": True}]
)
def test_a_service_has_moved_when_it_serves_with_all_new_addresses(change):
    config = build_config(BOTH)
    address = config.hosts[WEB].address
    row = ServiceRow(service="api", group="api.default", state="ready", ready=True, address=address)
    assert not network_plan.is_moving(row, WEB, config)
    assert network_plan.is_moving(row, WEB, build_config(()))
    assert network_plan.is_moving(replace(row, **change), WEB, config)
