"""When a project writes each rule of its sites to the proxy's configuration."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from hart.toml import dumps
from stead.plan.project_sites import CANONICAL_KEY, plan_proxy_settings
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.declaration import Declaration, DeclaredSite
from supervisor.fleet.planning_messages import GroupFacts
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.site_access import NETWORKS_KEY, NO_PASSWORD_YET, PASSWORD_KEY

DOMAIN = "shop.example.org"
CLOSED, OPEN = {PASSWORD_KEY: NO_PASSWORD_YET}, {PASSWORD_KEY: ""}
ONE, BOTH = {NETWORKS_KEY: ["a"]}, {NETWORKS_KEY: ["a", "b"]}


def plan(stored, wanted, *, has_declared_password=False, is_proxy_changing=False):
    """Return the rules that are written before the revision, and those after its success."""
    fleet = SimpleNamespace(
        owner="shop",
        domains=[DOMAIN],
        services={"web": SimpleNamespace(site=SimpleNamespace(domains=[DOMAIN]))},
        proxy_settings={("sites", "web", key): value for key, value in wanted.items()},
    )
    empty = RingState.build_empty("ring", "shop")
    config = dumps({"sites": {"web": stored, "foreign": CLOSED}})
    sites = {"web": DeclaredSite(has_password=has_declared_password)}
    declaration = Declaration(owner="shop", sites=sites)
    state = RingState.build(
        replace(empty.facts, groups={PROXY_GROUP: GroupFacts(config=config)}),
        replace(empty.fleet, declaration=declaration, is_proxy_changing=is_proxy_changing),
    )
    tables = [
        steps[0].table["sites"] if steps else {} for steps in plan_proxy_settings(fleet, state)
    ]
    assert all(table.keys() <= {"web"} for table in tables)
    return tuple(table.get("web", {}) for table in tables)


@pytest.mark.parametrize(
    ("stored", "wanted", "first", "last"),
    [
        (CLOSED, CLOSED, {}, {}),
        ({}, OPEN, {}, {}),
        ({}, CLOSED, CLOSED, {}),
        (CLOSED, OPEN, {}, OPEN),
        (BOTH, ONE, ONE, {}),
        (ONE, BOTH, {}, BOTH),
        (ONE, {}, {}, {NETWORKS_KEY: []}),
        ({}, {CANONICAL_KEY: DOMAIN}, {}, {CANONICAL_KEY: DOMAIN}),
        ({CANONICAL_KEY: "old.example.org"}, {}, {CANONICAL_KEY: ""}, {}),
    ],
)
def test_a_site_closes_before_the_revision_and_opens_after_its_success(stored, wanted, first, last):
    assert plan(stored, wanted) == (first, last)


def test_a_restriction_that_was_only_declared_outlasts_the_revision_that_drops_it():
    assert plan({}, OPEN, has_declared_password=True) == (CLOSED, OPEN)


def test_a_changing_proxy_delays_only_what_the_declaration_cannot_enforce():
    assert plan({}, CLOSED, is_proxy_changing=True) == ({}, {})
    with pytest.raises(ConflictError):
        plan(CLOSED, OPEN, is_proxy_changing=True)
