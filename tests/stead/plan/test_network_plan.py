"""How a fleet's private network is compared with its declaration, and which hosts it links."""

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from hart.toml import dumps
from stead.files.project_file import NAME_PATTERN
from stead.hosts import network_rules
from stead.plan import network_plan
from stead.plan.network_plan import NetworkPlan, plan_network
from steadlib.errors import ConflictError, FormatError
from supervisor.features.private_network.rules import NetworkConfig, TunnelStatus
from supervisor.fleet.core.declaration import ConfigScope, DeclaredService, Protection
from supervisor.fleet.planning_messages import GroupFacts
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


def list_lines(plan, state):
    return [
        *network_plan.list_link_lines(plan, state),
        *network_plan.list_removal_lines(plan, state),
    ]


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
    assert not list_lines(plan_network(declaration, state, BOTH, ()), state)


def test_a_new_network_gets_all_usable_hosts():
    plan = plan_network(ON, build_state(), [WEB], ())
    assert plan == NetworkPlan(joining=frozenset({WEB}))


def test_an_unreachable_host_keeps_its_place_until_it_leaves_the_file():
    state = build_ring(build_config(BOTH), serving=[WEB])
    assert plan_network(ON, state, [WEB], [DB]) == NetworkPlan()
    smaller = replace(ON, hosts={"me@web": ON.hosts["me@web"]})
    assert plan_network(smaller, state, [WEB], [DB]).leaving == {DB}


@pytest.mark.parametrize(("serving", "unlinked"), [([WEB], []), (BOTH, [DB])])
def test_a_stopped_tunnel_or_a_broken_link_is_repaired(serving, unlinked):
    assert plan_network(ON, build_ring(build_config(BOTH), serving), BOTH, unlinked).broken == {DB}


@pytest.mark.parametrize("old", [ON, OFF])
def test_only_the_edit_that_turns_the_network_off_needs_confirmation(old):
    state = build_ring(build_config(BOTH))
    state.fleet.declaration = old
    plan = plan_network(OFF, state, BOTH, ())
    assert plan.leaving == {*BOTH}
    lines = [*network_plan.plan_turning_off(OFF, state), *list_lines(plan, state)]
    assert any(line.is_removal for line in lines) == (old is ON)


def test_a_tunnel_without_a_network_is_unloaded():
    config = network_rules.without_peers(build_config(BOTH), FLEET_NETWORK, BOTH)
    assert plan_network(OFF, build_ring(config), [DB], ()).idle == {DB}


def test_the_file_must_not_configure_the_tunnel():
    scopes = {NETWORK_GROUP: ConfigScope(has_table=True)}
    network_plan.check_names(replace(OFF, config_scopes=scopes), "fleet.toml")
    with pytest.raises(FormatError):
        network_plan.check_names(replace(ON, config_scopes=scopes), "fleet.toml")


@pytest.mark.parametrize(
    ("users", "groups", "gains_traffic"), [(BOTH, API, False), (BOTH, (), True), ((), API, True)]
)
def test_the_links_are_tested_before_running_services_take_them(users, groups, gains_traffic):
    config = dumps(to_builtins(build_config(users, groups=groups)))
    tunnels = GroupFacts(members=list(BOTH), serving=list(BOTH), config=config)
    api = GroupFacts(members=[WEB], spec='ident = "acme/api"')
    state = build_state({NETWORK_GROUP: tunnels, "api.default": api})
    plan = plan_network(ON, state, BOTH, ())
    assert (plan.gains_traffic, bool(list_lines(plan, state))) == (gains_traffic, gains_traffic)


def test_only_a_command_with_logins_turns_the_network_on():
    state = build_ring(build_config(BOTH))  # The tunnels are idle.
    with pytest.raises(ConflictError):
        network_plan.refuse_unlinked_network(ON, state, "fleet.toml")
    state.fleet.declaration = ON
    network_plan.refuse_unlinked_network(ON, state, "fleet.toml")


def test_a_supervisor_that_would_ignore_the_specs_publishes_nothing():
    service = DeclaredService('ident = "acme/api"\nprivate_network = true', ())
    state = build_state()
    state.fleet.format = 2
    network_plan.require_newest_format(ON, state)
    with pytest.raises(ConflictError):
        network_plan.require_newest_format(replace(ON, services={"api": service}), state)
