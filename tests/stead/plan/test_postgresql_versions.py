"""A PostgreSQL server keeps its major version until its plan names a later one."""

import pytest

from hart.runtime.postgresql_variant import Variant
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import parse_fleet_file
from stead.plan.declaration import declare_as_written
from stead.plan.host_setup import HostSetup
from stead.plan.postgresql_versions import choose_plans, plan_upgrades
from steadlib.errors import ConflictError
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.planning_messages import GroupFacts
from tests.support.fleet_planning import build_ring_state


def build_inputs(plan, running="", *, serving=("h1",), **tables):
    service = {"db": {"plan": plan, "roles": ["web"]}}
    document = {"fleet": {"name": "shop"}, "hosts": {"h1": ["web"]}, "service": service, **tables}
    release = f"shop/postgresql/{running}/20270101000000"
    facts = GroupFacts(members=["h1"], serving=list(serving), release=release)
    state = build_ring_state(Declaration(), {"db.default": facts} if running else {})
    return choose_plans(FleetWithBackups.start_from(parse_fleet_file(document, "-")), state), state


def list_upgrades(fleet, state):
    declaration = declare_as_written(fleet, state, HostSetup())
    return list(plan_upgrades(fleet, declaration, state)), declaration.data.get("db")


@pytest.mark.parametrize(
    ("plan", "running", "chosen"),
    [
        ("postgresql", "", "postgresql@18"),
        ("postgresql", "15.18", "postgresql"),
        ("postgresql", "17.2", "postgresql@17"),
        ("postgresql+vector", "16.1", "postgresql@16+vector"),
        ("postgresql@16", "", "postgresql@16"),
    ],
)
def test_a_plan_without_a_version_keeps_the_running_one(plan, running, chosen):
    fleet, state = build_inputs(plan, running)
    assert fleet.plans["db"].text == chosen
    assert list_upgrades(fleet, state) == ([], None)


def test_a_server_with_the_older_backup_job_gets_the_package_that_has_it():
    fleet, _ = build_inputs("postgresql", config={"db.default": {"backup": {"repository": "/x"}}})
    assert not fleet.plans["db"].is_included


def test_a_later_version_is_an_upgrade_that_needs_confirmation():
    (step,), data = list_upgrades(*build_inputs("postgresql@18", "15.18"))
    assert step.is_removal
    assert data.upgrade_to == 18


def test_an_earlier_version_or_a_member_that_does_not_serve_is_refused():
    with pytest.raises(ConflictError):
        list_upgrades(*build_inputs("postgresql@17", "18.1"))
    with pytest.raises(ConflictError):
        list_upgrades(*build_inputs("postgresql@18", "17.1", serving=()))


def build_project_inputs(plan, running="", *, extensions=(), asked=None):
    services = {
        "db": {"plan": plan, "roles": ["web"]},
        "shop": {"plan": ".", "roles": ["web"], "binds": ["postgresql:db.default"]},
    }
    document = {"fleet": {"name": "shop"}, "hosts": {"h1": ["web"]}, "service": services}
    release = f"shop/postgresql/{running}/20270101000000"
    facts = GroupFacts(members=["h1"], serving=["h1"], release=release)
    declaration = Declaration(needs={"db": PackageNeeds(release=release, extensions=extensions)})
    state = build_ring_state(declaration, {"db.default": facts} if running else {})
    fleet = FleetWithBackups.start_from(parse_fleet_file(document, "-", owner="shop"))
    return choose_plans(fleet, state, {"shop": asked or Variant()}), state


def test_a_project_combines_the_extensions_of_its_file_its_plan_and_its_server():
    fleet, _ = build_project_inputs("postgresql+vector", asked=Variant(15, frozenset({"postgis"})))
    assert fleet.plans["db"].text == "postgresql@15+postgis+vector"
    fleet, _ = build_project_inputs("postgresql", "17.2", extensions=("vector",))
    assert fleet.plans["db"].text == "postgresql@17+vector"
    fleet, _ = build_project_inputs("postgresql", "15.18")
    assert fleet.plans["db"].is_included


@pytest.mark.parametrize(
    ("running", "wanted", "may_return"), [(17, 18, True), (18, 17, True), (16, 18, False)]
)
def test_a_project_converts_its_data_in_both_directions_from_version_17(
    running, wanted, may_return
):
    (step,), data = list_upgrades(*build_project_inputs(f"postgresql@{wanted}", f"{running}.1"))
    assert step.is_removal
    assert data.may_convert(str(running), str(wanted))
    assert data.may_convert(str(wanted), str(running)) == may_return


def test_a_project_cannot_go_below_version_17():
    with pytest.raises(ConflictError):
        list_upgrades(*build_project_inputs("postgresql@16", "17.1"))
