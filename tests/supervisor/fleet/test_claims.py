"""The names, ports and routes that two owners cannot both have."""

import pytest

from supervisor.fleet.core.claims import (
    Claim,
    Resource,
    find_conflicts,
    list_claimed_names,
    read_routes,
)
from supervisor.fleet.core.declaration import Declaration
from supervisor.model.reverse_proxy import WEB_SERVER
from tests.support.sim.fleet.declarations import declare_service


def build_claim(service, owner, hosts=("h1",), ports=(), routes=()):
    return Claim(
        service=service,
        owner=owner,
        hosts=frozenset(hosts),
        ports=frozenset(ports),
        routes=frozenset(routes),
    )


def list_taken(wanted, *present):
    return [conflict.resource for conflict in find_conflicts([wanted], present, wanted.owner)]


SHOP = build_claim("shop", "shop", hosts=["h1", "h2"], ports=[80], routes=["a.example"])


@pytest.mark.parametrize(
    ("wanted", "taken"),
    [
        (build_claim("shop", "blog", hosts=["h3"]), [Resource.NAME]),
        (build_claim("blog", "blog", ports=[80]), [Resource.PORT]),
        (build_claim("blog", "blog", hosts=["h3"], ports=[80]), []),
        (build_claim("blog", "blog", hosts=["h3"], routes=["a.example"]), [Resource.ROUTE]),
        (build_claim("blog", "blog", routes=["a.example/blog"]), []),
        (build_claim("renamed", "shop", ports=[80], routes=["a.example"]), []),
    ],
)
def test_a_name_and_a_route_are_taken_in_the_ring_and_a_port_on_its_hosts(wanted, taken):
    assert list_taken(wanted, SHOP) == taken


def test_an_existing_conflict_is_refused_only_where_it_would_grow():
    blog = build_claim("blog", "blog", ports=[80], routes=["a.example"])
    assert list_taken(blog, SHOP, blog) == []
    grown = build_claim("blog", "blog", hosts=["h1", "h2"], ports=[80])
    assert list_taken(grown, SHOP, blog) == [Resource.PORT]


def test_a_service_that_was_loaded_by_hand_is_adopted_only_under_its_own_name():
    by_hand = build_claim("blog", None, ports=[80])
    assert list_taken(build_claim("blog", "blog", ports=[80]), by_hand) == []
    assert list_taken(build_claim("news", "blog", ports=[80]), by_hand) == [Resource.PORT]


def test_no_owner_claims_the_proxy():
    services = {name: declare_service(name) for name in ("web", WEB_SERVER)}
    assert list_claimed_names(Declaration(services=services)) == ["web"]


def test_routes_are_compared_in_their_normal_form():
    table = {"domains": ["A.example"], "paths": ["/", "/api/"]}
    assert read_routes({"web": table}) == {"a.example", "a.example/api"}
    assert read_routes({"web": {"domains": ["not a domain!"]}}) == read_routes({}) == set()
