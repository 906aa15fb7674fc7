"""Which programs a fleet's SSH hosts need besides Stead, and when the ring proves that."""

import pytest
from msgspec.structs import replace

from hart.ident import Ident
from stead.bundle.parts import PROXY, TUNNEL
from stead.files.fleet_file import ServiceEntry, parse_fleet_file
from stead.targets.ssh.bundled_program_rules import are_needs_met, choose_needs, list_outdated_hosts
from supervisor.fleet.planning_messages import GroupFacts
from supervisor.model.private_network import NETWORK_GROUP
from supervisor.model.spec.spec import ServiceSpec
from tests.support.fleet.ring_states import MEMBER_IDS, build_state

WEB, DB = MEMBER_IDS


def parse(service=None, **settings):
    table = {
        "fleet": {"name": "shop", **settings},
        "hosts": {WEB: ["web"], DB: []},
        "service": {"api": {"ident": "acme/api", "roles": ["web"], **(service or {})}},
    }
    return parse_fleet_file(table, "fleet.toml")


def test_only_a_new_fleet_gets_programs_by_default():
    new = choose_needs(parse(), None, is_new_ring=True)
    assert (new.programs, new.firewall_hosts) == ([TUNNEL], {WEB, DB})
    for state in (build_state(), None):  # An existing fleet runs, or is stopped.
        existing = choose_needs(parse(), state, is_new_ring=False)
        assert (existing.programs, existing.firewall_hosts) == ([], set())


def test_an_isolated_service_needs_a_firewall_on_its_own_hosts():
    needs = choose_needs(parse({"isolate": True}), build_state(), is_new_ring=False)
    assert (needs.programs, needs.firewall_hosts) == ([], {WEB})


@pytest.mark.parametrize("members", [[], [MEMBER_IDS[WEB]]])
def test_a_host_that_has_yet_to_run_the_proxy_needs_the_setup(members):
    proxy = ServiceEntry(spec=ServiceSpec(ident=Ident.parse("stead/web-server")), roles=("web",))
    state = build_state({"web-server.default": GroupFacts(members=members)})
    needs = choose_needs(replace(parse(), services={PROXY: proxy}), state, is_new_ring=False)
    assert needs.programs == [PROXY]
    assert are_needs_met(needs, state, MEMBER_IDS) == bool(members)


@pytest.mark.parametrize("has_nft", [False, True])
def test_a_host_without_nft_needs_the_setup(has_nft):
    state = build_state(has_nft=has_nft)
    needs = choose_needs(parse({"isolate": True}), state, is_new_ring=False)
    assert are_needs_met(needs, state, MEMBER_IDS) == has_nft


@pytest.mark.parametrize(
    ("running", "outdated"), [("a/b/1/1", [WEB]), (None, [WEB]), ("a/b/1/2", []), ("a/b/1/3", [])]
)
def test_a_program_is_upgraded_unless_all_its_hosts_run_the_newest_release(running, outdated):
    state = build_state({NETWORK_GROUP: GroupFacts(members=[MEMBER_IDS[WEB]], release=running)})
    (group,) = choose_needs(parse(isolate=True), state, is_new_ring=False).groups
    assert list_outdated_hosts(group, state, "2") == outdated
