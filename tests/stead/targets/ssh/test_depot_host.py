"""Which host runs a fleet's depot."""

from stead.files.fleet_file import parse_fleet_file
from stead.targets.ssh.depot_host import choose_depot_host, list_anonymous_hosts
from supervisor.fleet.core.declaration import Declaration, DeclaredHost
from supervisor.fleet.core.status_types import FleetHost, HostSystem
from supervisor.fleet.messages import FleetState

PLAN, IDENT = {"plan": "./api"}, {"ident": "t/api"}
SHARED_B = Declaration(depot_host="me@b")


def choose(service, declaration, usable="abc", *, is_new=False, role=(), **settings):
    document = {
        "fleet": {"name": "shop", **settings},
        "hosts": {"me@a": ["web"], "me@b": ["web"], "me@c": ["web", *role]},
        "service": {"api": {**service, "roles": ["web"]}},
    }
    fleet, logins = parse_fleet_file(document, "fleet.toml"), [f"me@{name}" for name in usable]
    return choose_depot_host(fleet, declaration, logins, is_new=is_new)


def test_the_file_may_choose_the_depot():
    assert choose(PLAN, SHARED_B, role=["depot"]) == "me@c"
    assert choose(PLAN, SHARED_B, depot="https://depot.example.org") == ""


def test_the_depot_shares_the_first_usable_host_and_stays_there():
    assert choose(PLAN, Declaration(), "bc") == "me@b"
    assert choose(PLAN, SHARED_B) == "me@b"


def test_the_depot_stays_when_its_role_is_removed():
    declaration = Declaration(hosts={"me@c": DeclaredHost(("depot",))}, depot_authority="PEM")
    assert choose(PLAN, declaration) == "me@c"


def test_an_unreachable_depot_moves_only_if_it_holds_no_channel_or_leaves_the_file():
    assert choose(PLAN, SHARED_B, "ac") == "me@a"
    assert choose(IDENT, SHARED_B, "ac") == "me@b"
    assert choose(IDENT, Declaration(depot_host="me@lost")) == "me@a"


def test_an_existing_fleet_without_plans_gets_no_depot():
    assert choose(IDENT, Declaration()) == ""
    assert choose(IDENT, Declaration(), is_new=True) == "me@a"


def test_only_a_running_older_host_that_needs_the_depot_keeps_it_from_closing():
    def can_close(upgraded_ids=(), *, listed="me@a", roles=("web",), **fields):
        fields = {"is_reachable": True, "roles": list(roles), **fields}
        host = FleetHost(name="a", member_id="id", is_supported=True, **fields)
        declaration = Declaration(hosts={"me@a": DeclaredHost(roles, "id")})
        state = FleetState(ring="", revision=1, declaration=declaration, history=[], hosts=[host])
        fleet = parse_fleet_file({"hosts": {listed: []}}, "fleet.toml")
        return not list_anonymous_hosts(fleet, state, upgraded_ids)

    assert not can_close()
    assert can_close(is_reachable=False)
    assert can_close(listed="me@b")
    assert can_close(roles=())
    assert can_close(["id"])
    assert can_close(system=HostSystem(uses_depot_token=True))
