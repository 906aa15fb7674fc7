"""Test the choice of electors, and the steps of a plan. Each letter is a member ID."""

from types import SimpleNamespace

import pytest

from stead.files.fleet_file import parse_fleet_file
from stead.plan.declaration import declare_as_written
from stead.plan.electors import choose_instances, explain_delay, plan_electors
from stead.plan.host_setup import HostSetup
from stead.plan.ring_state import RingState
from supervisor.fleet.core.declaration import Declaration, DeclaredElectors
from supervisor.fleet.messages import FleetHost, FleetState
from supervisor.fleet.planning_messages import GroupFacts, RingFacts

GROUP = "db.default"


def build_state(reachable):
    facts = SimpleNamespace(missing_hosts_reason="")
    return SimpleNamespace(is_reachable=set(reachable).__contains__, facts=facts)


@pytest.mark.parametrize(
    ("current", "instances", "reachable", "expected"),
    [
        ("", "abcde", "bcde", "bcd"),
        ("", "ab", "ab", "a"),
        ("d", "abcd", "abcd", "abd"),
        ("cde", "abcde", "abcde", "cde"),
        ("abcde", "abcdef", "abcdef", "abcde"),
        ("abc", "ab", "ab", "abc"),
        ("abc", "ab", "abc", "abc"),
        ("abc", "xy", "abcxy", "abc"),
        ("abc", "abcd", "abd", "abd"),
        ("abc", "xyz", "abcxyz", "xyz"),
    ],
)
def test_the_choice_is_odd_and_stable(current, instances, reachable, expected):
    state = build_state(reachable)
    for electors in (current, expected):
        assert choose_instances(set(electors), set(instances), state) == set(expected)


def test_a_minority_changes_nothing():
    assert explain_delay(set("abc"), set("axy"), build_state("axy"))
    assert not explain_delay(set("abc"), set("abx"), build_state("abx"))


def plan(listed, *, current, declared="", **settings):
    """Plan a file with the `listed` hosts for a ring of a, b and c."""
    service = {"ident": "t/db", "roles": ["db"], "topology": "leader", **settings}
    document = {"hosts": {host: ["db"] for host in listed}, "service": {"db": service}}
    fleet = parse_fleet_file(document, "-")
    members = {
        host: FleetHost(name=host, member_id=host, is_reachable=True, is_supported=True)
        for host in "abc"
    }
    previous = {GROUP: DeclaredElectors(roles=("db",), members=tuple(declared))} if declared else {}
    stored = FleetState(
        ring="", revision=1, declaration=Declaration(electors=previous), history=[], hosts=[]
    )
    groups = {GROUP: GroupFacts(electors=list(current), electorate_version=4)}
    facts = RingFacts(member_id="a", now=0, is_locked=False, groups=groups)
    state = RingState(stored, facts, members)
    return plan_electors(fleet, declare_as_written(fleet, state, HostSetup()), state)


@pytest.mark.parametrize(
    ("listed", "current", "declared", "removals"),
    [
        ("ab", "ab", "ab", []),
        pytest.param("ab", "ab", "", [], id="declaration-without-electors"),
        ("abc", "ab", "ab", [False]),
        ("ac", "ab", "ab", [True]),
        pytest.param("ab", "ab", "ac", [False], id="revert-before-the-hosts-have-begun"),
    ],
)
def test_a_plan_has_a_step_if_the_electors_change(listed, current, declared, removals):
    result = plan(listed, current=current, declared=declared)
    assert [line.is_removal for line in result.lines] == removals
    electors = result.electors[GROUP]
    assert (electors.members, electors.base_version) == (tuple(listed), 4)


def test_the_earlier_electors_stay_until_all_listed_ones_have_joined():
    result = plan("ax", current="ab", declared="ab")
    assert (result.electors[GROUP].members, result.lines, len(result.notes)) == (("a", "b"), [], 1)


def test_an_empty_list_withdraws_the_declared_electors():
    result = plan("ab", current="ab", declared="ab", electors=[])
    assert (result.electors, len(result.lines)) == ({}, 1)
