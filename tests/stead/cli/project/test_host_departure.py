"""A leaving host is cleaned and expelled once the project has given it up, and not before."""

from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from stead.cli.project import host_departure, unstopped_hosts
from stead.cli.project.host_departure import NO_HOST_OPTIONS, Departure
from stead.files import project_file
from stead.hosts.departure_rules import LostHost
from stead.hosts.preflight import Survey
from stead.plan.ring_state import RingState
from stead.targets.ssh import expulsion, teardown
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.host_removal import HostRemoval
from stead.targets.ssh.setup_rules import HostSurvey
from steadlib.errors import UnavailableError
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.declaration import Declaration, DeclaredHost, DeclaredService
from supervisor.fleet.core.group_selection import OpenChange
from supervisor.fleet.core.status_types import FleetHost
from supervisor.fleet.messages import FleetState
from supervisor.fleet.planning_messages import GroupFacts, RingFacts

PROJECT = project_file.parse('name = "shop"\nhosts = ["root@a"]', "production")
SERVICE = DeclaredService('ident = "shop/shop"', ("web",))


def build_state(*, declared="a", members="a", holders="a", is_changing=False, others=()):
    """Return a ring of the hosts `a` and `b`. Each letter of an argument is one of them."""
    fleet = FleetState(
        ring="r",
        revision=2,
        declaration=Declaration(
            owner="shop",
            services={"shop": SERVICE},
            hosts={f"root@{name}": DeclaredHost(("web",), name) for name in declared},
        ),
        history=[],
        hosts=[
            FleetHost(name=name, member_id=name, is_reachable=True, is_supported=True)
            for name in "ab"
        ],
        open_changes=[OpenChange(id="1", groups=())] if is_changing else [],
        data=[DataStatus(service="shop", has_data=True, holders=list(holders))],
        other_declarations=[Declaration(services=dict.fromkeys(others, SERVICE))],
    )
    groups = {"shop.default": GroupFacts(members=list(members), serving=list(members))}
    return RingState.build(RingFacts(member_id="a", now=0.0, is_locked=False, groups=groups), fleet)


@pytest.mark.parametrize(
    ("is_lost", "state", "is_expelled"),
    [
        pytest.param(False, {}, True, id="unloaded"),
        pytest.param(False, {"declared": "ab"}, False, id="unpublished"),
        pytest.param(False, {"members": "ab"}, False, id="still loaded"),
        pytest.param(False, {"members": ""}, False, id="outage"),
        pytest.param(False, {"is_changing": True}, False, id="changing"),
        pytest.param(False, {"holders": "b"}, False, id="with the data"),
        pytest.param(True, {"members": "", "is_changing": True}, True, id="lost"),
        pytest.param(True, {"declared": "ab"}, False, id="lost, but unpublished"),
        pytest.param(True, {"holders": "b"}, False, id="lost with the data"),
    ],
)
def test_a_failed_deployment_expels_the_hosts_that_it_has_given_up(
    monkeypatch, is_lost, state, is_expelled
):
    expelled = []
    monkeypatch.setattr(teardown, "stop_hosts", Mock())
    monkeypatch.setattr(expulsion, "expel_members", lambda _, ids, __: expelled.extend(ids))
    connections = Mock(failures={}, read_state=Mock(return_value=build_state(**state)))
    departure = Departure(
        project=PROJECT,
        options=NO_HOST_OPTIONS,
        entries=("root@b",),
        reachable=() if is_lost else ("root@b",),
        member_ids={"root@b": "b"},
        declared_services=frozenset({"shop"}),
        returned=(),
        lost={"b": LostHost(name="root@b")} if is_lost else {},
        removal=HostRemoval(surveys={}, shared=(), services=("shop",), expelled_ids=("b",)),
    )

    departure.finish_after_failure(connections)

    assert expelled == (["b"] if is_expelled else [])


@pytest.mark.parametrize("is_reachable", [True, False])
def test_a_reverted_host_is_expelled_under_both_identities(monkeypatch, is_reachable):
    state = build_state(declared="ab")
    former = replace(state.members["b"], is_reachable=False)
    successor = replace(former, member_id="c", is_reachable=is_reachable)
    fleet = replace(state.fleet, hosts=[state.members["a"], former, successor], data=[])
    state = RingState.build(state.facts, fleet)
    connections = Mock(entries=["root@a"], failures={}, read_state=Mock(return_value=state))
    connections.fleet.hosts = {"root@a": ()}
    connections.try_each = partial(Connections.try_each, connections)

    def open_member(entry):
        if entry == "root@b" and not is_reachable:
            raise UnavailableError(entry, "does not respond")
        return Mock(member_id={"root@a": "a", "root@b": "c"}[entry])

    connections.open_member = open_member
    monkeypatch.setattr(teardown, "survey_hosts", lambda _, entries: dict.fromkeys(entries))

    departure = host_departure.plan_departure(PROJECT, connections, state, NO_HOST_OPTIONS, {})

    assert departure.removal.expelled_ids == ("b", "c")
    assert list(departure.removal.surveys) == (["root@b"] if is_reachable else [])
    assert departure.list_unstopped() == ([] if is_reachable else ["root@b"])


def test_a_removal_covers_former_services_but_not_those_of_others():
    names = host_departure.list_possible_services(PROJECT, build_state(others=["shop-redis"]))

    assert {"shop", "shop-postgresql", "shop-backup"} <= set(names)
    assert {"shop-redis", *teardown.BUNDLED_SERVICES}.isdisjoint(names)


@pytest.mark.parametrize(
    ("version", "services", "revision", "is_unconverted"),
    [
        ("0.5.0", "shop", 0, True),
        ("0.5.0", "blog", 0, False),
        ("0.6.0", "shop", 0, True),
        ("0.6.0", "shop", 3, False),
    ],
)
def test_a_returned_host_may_lack_a_declaration(version, services, revision, is_unconverted):
    system = Mock(Survey, stead_version=version, services=services.split())
    connections = Mock(fleet=SimpleNamespace(owner="shop"))
    connections.survey.return_value = HostSurvey(system=system)
    connections.read_fleet.return_value.revision = revision

    assert unstopped_hosts.has_unconverted_project(connections, "root@b") is is_unconverted
