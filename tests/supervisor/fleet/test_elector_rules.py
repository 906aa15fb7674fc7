"""Test the decisions that move an electorate to its declared members. Each letter is a host."""

from itertools import combinations

import pytest
from msgspec.structs import replace

from steadlib.limits import LEASE_ELECTORS_MAX
from supervisor.fleet.core.apply_outcome import Kind
from supervisor.fleet.core.declaration import DeclaredElectors
from supervisor.fleet.core.elector_rules import (
    ElectorateState,
    HandOver,
    RingView,
    Wait,
    Write,
    decide,
    find_difference,
)


def declare(members, **fields):
    return DeclaredElectors(roles=("db",), members=tuple(members), **fields)


def build_electorate(members, departing="", **fields):
    return ElectorateState(members=frozenset(members), departing=frozenset(departing), **fields)


def build_ring(hosts="abcde", *, lost="", unloading=""):
    reachable = frozenset(hosts) - frozenset(lost)
    return RingView(
        names={host: host for host in hosts},
        reachable=reachable,
        informed=reachable,
        unloading=frozenset(unloading),
        writers=tuple(sorted(reachable)),
    )


def follow(wanted, electorate, ring):
    """Return the electorates that are written, and the decision that ends the sequence."""
    stages = []
    while isinstance(decision := decide(declare(wanted), electorate, ring), Write):
        electorate = replace(electorate, members=decision.members)
        stages.append("".join(sorted(decision.members)))
    return stages, decision


def list_subsets(hosts):
    return ["".join(part) for size in range(len(hosts)) for part in combinations(hosts, size + 1)]


@pytest.mark.parametrize(
    ("current", "wanted", "lost", "expected"),
    [
        ("", "abc", "", ["abc"]),
        ("abc", "abc", "c", []),
        ("abc", "abd", "", ["abcd", "abd"]),
        ("abc", "abd", "c", ["ab", "abd"]),
        ("ab", "b", "a", ["b"]),
        ("a", "b", "", ["ab", "b"]),
    ],
)
def test_lost_electors_leave_first_and_reachable_ones_last(current, wanted, lost, expected):
    assert follow(wanted, build_electorate(current), build_ring(lost=lost)) == (expected, None)


def test_a_full_electorate_makes_room_first():
    hosts = "abcdefghijklmnop"[: LEASE_ELECTORS_MAX + 1]
    stages, _ = follow(hosts[1:], build_electorate(hosts[:-1]), build_ring(hosts))
    assert stages == [hosts[1:-1], hosts[1:]]


@pytest.mark.parametrize(
    ("current", "wanted", "lost"),
    [
        pytest.param("", "abc", "c", id="first-elector"),
        pytest.param("", "a", "cde", id="most-of-the-ring"),
        pytest.param("abc", "ade", "bc", id="majority"),
        pytest.param("abc", "abd", "d", id="successor"),
        pytest.param("abc", "ab", "b", id="remaining-majority"),
    ],
)
def test_nothing_changes_without_a_needed_host(current, wanted, lost):
    stages, decision = follow(wanted, build_electorate(current), build_ring(lost=lost))
    assert (stages, decision.kind) == ([], Kind.UNREACHABLE)


def test_the_first_electors_must_have_the_revision():
    ring = replace(build_ring(), informed=frozenset("abde"))
    assert isinstance(decide(declare("abc"), build_electorate(""), ring), Wait)


def test_a_change_waits_until_the_previous_one_is_adopted():
    electorate = build_electorate("abc", is_adopted=False)
    assert isinstance(decide(declare("abd"), electorate, build_ring()), Wait)


def test_a_leader_leaves_only_after_it_has_unloaded_or_handed_over():
    electorate = build_electorate("abc", leader="a")
    stages, decision = follow("bcd", electorate, build_ring(unloading="a"))
    assert (stages, type(decision)) == (["abcd"], Wait)
    stages, decision = follow("cd", electorate, build_ring())
    assert (stages, type(decision), decision.leader) == (["abcd", "acd"], HandOver, "a")


@pytest.mark.parametrize(
    ("lost", "expected", "kind"), [("", ["abcd"], Kind.QUEUED), ("c", ["ab", "abd"], None)]
)
def test_a_pending_change_delays_only_the_removal_of_a_reachable_elector(lost, expected, kind):
    ring = replace(build_ring(lost=lost), has_pending_change=True)
    stages, decision = follow("abd", build_electorate("abc"), ring)
    assert (stages, decision and decision.kind) == (expected, kind)


def test_only_one_side_of_a_partition_writes():
    subsets = list_subsets("abcd")
    for side in subsets[:-1]:
        rings = [build_ring("abcd", lost=lost) for lost in (side, set("abcd") - set(side))]
        first = [
            any(follow(wanted, build_electorate(""), ring)[0] for wanted in subsets)
            for ring in rings
        ]
        assert not all(first)
        for current in subsets:
            for wanted in subsets:
                assert not all(follow(wanted, build_electorate(current), ring)[0] for ring in rings)


def test_a_departing_elector_leaves_before_its_successor():
    """Otherwise, the leader would add the successor again."""
    electorate = build_electorate("abcde", departing="e")
    assert follow("abc", electorate, build_ring())[0] == ["abcd", "abc"]


@pytest.mark.parametrize(
    "electorate",
    [build_electorate("abd", manual_version=3), build_electorate("abd", departing="c")],
    ids=["operator", "leader"],
)
def test_another_writers_change_holds_and_is_drift_for_listed_hosts(electorate):
    declared, ring = declare("abc", base_version=2), build_ring()
    assert isinstance(decide(declared, electorate, ring), Wait)
    assert find_difference("db.default", declared, electorate, ring).kind is Kind.MANUAL
    instances = replace(declared, are_instances=True)
    assert find_difference("db.default", instances, electorate, ring) is None


def test_a_lost_electorate_is_not_created_again():
    decision = decide(declare("abc", base_version=2), build_electorate(""), build_ring())
    assert isinstance(decision, Wait)
