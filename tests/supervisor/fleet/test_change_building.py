"""The changes that a revision carries, and the removals that wait for them."""

import pytest
from msgspec.structs import replace

from supervisor.fleet.core.change import Change, GroupStep, RetainedService
from supervisor.fleet.core.change_building import (
    Removals,
    StepDraft,
    build_changes,
    find_removals,
)
from supervisor.fleet.core.declaration import Declaration, DeclaredHost
from supervisor.fleet.core.rollout_order import Direction
from supervisor.model.groups.config import ConfigId
from tests.support.sim.fleet.declarations import declare_service

BINDS = {"api.default": frozenset({"db.default"}), "web.default": frozenset({"cache.default"})}


def declare(roles="ab", host_roles="a", **fields):
    """Declare the service cache and one host. Each letter is a role."""
    services = {"cache": declare_service("cache", roles)} if roles else {}
    hosts = {"h1": DeclaredHost(tuple(host_roles), "ID")} if host_roles else {}
    return Declaration(services=services, hosts=hosts, **fields)


def retain(name, roles="ab"):
    return {name: RetainedService(declare_service(name).spec, tuple(roles))}


def draft(name, *, has_hosts=True):
    step = GroupStep(
        id=name, group=f"{name}.default", stage=0, config=ConfigId(2), base_config=ConfigId(1)
    )
    return StepDraft(step=step, direction=Direction.UPDATE, has_hosts=has_hosts)


def build(*drafts, removals=None, continuing=()):
    return build_changes(
        change_id="new",
        revision=2,
        drafts=drafts,
        removals=removals or Removals(),
        continuing=continuing,
        has_staged_authority=False,
        binds=BINDS,
    )


@pytest.mark.parametrize(
    ("new", "is_retained"),
    [
        pytest.param(declare(), False, id="same"),
        pytest.param(declare(roles="abc"), False, id="added-role"),
        pytest.param(declare(host_roles="b"), False, id="host-has-its-other-role"),
        pytest.param(declare(roles=""), True, id="removed-service"),
        pytest.param(declare(roles="a"), True, id="removed-role"),
        pytest.param(declare(host_roles="c"), True, id="host-loses-the-role"),
        pytest.param(declare(host_roles=""), True, id="removed-host"),
    ],
)
def test_a_service_is_retained_if_any_host_loses_it(new, is_retained):
    expected = retain("cache") if is_retained else {}
    assert find_removals(declare(), new, [], {}) == Removals(expected)


def test_a_retained_service_gets_the_successor_of_its_successor():
    mail = replace(retain("mail")["mail"], successors=("post",))
    earlier = Change(id="earlier", revision=1, retained_services={"mail": mail})
    removals = find_removals(declare(roles=""), declare(), [earlier], {"post": ("cache",)})
    assert removals.services["mail"].successors == ("cache",)


def test_the_removals_of_a_change_are_taken_over_with_it():
    earlier = Change(
        id="earlier",
        revision=1,
        retained_services=retain("cache", "c") | retain("mail"),
        retained_keys=("restored", "pending"),
    )
    old = declare(origin_keys=("kept", "removed"))
    new = declare(roles="", origin_keys=("kept", "restored"))
    removals = find_removals(old, new, [earlier], {})
    assert removals.services == retain("cache", "abc") | retain("mail")
    assert sorted(removals.keys) == ["pending", "removed"]


def test_the_groups_and_the_removals_of_an_edit_form_one_change():
    removals = Removals(retain("cache"), ("key",))
    (change,) = build(draft("api"), draft("db"), removals=removals)
    first, second = change.steps
    assert (change.id, change.revision, first.id, second.id) == ("new", 2, "db", "api")
    assert first.stage < second.stage
    assert Removals(change.retained_services, change.retained_keys) == removals


def test_each_group_without_hosts_has_its_own_change_without_removals():
    absent = [draft("api", has_hosts=False), draft("db", has_hosts=False)]
    changes = build(*absent, draft("web"), removals=Removals(retain("cache")))
    contents = [([step.id for step in item.steps], item.list_removals()) for item in changes]
    assert sorted(contents) == [(["api"], []), (["db"], []), (["web"], ["cache"])]
    assert len({change.id for change in changes}) == 3


def test_a_removal_alone_waits_for_nothing():
    assert build(removals=Removals(retain("cache"))) == ()


@pytest.mark.parametrize(("name", "added"), [("web", retain("cache")), ("api", {})])
def test_an_earlier_change_continues_and_retains_what_its_groups_bind(name, added):
    earlier = Change(
        id="earlier", revision=1, steps=(draft(name).step,), retained_services=retain("mail")
    )
    changes = build(removals=Removals(retain("cache")), continuing=[earlier])
    assert changes == (replace(earlier, retained_services=retain("mail") | added),)
