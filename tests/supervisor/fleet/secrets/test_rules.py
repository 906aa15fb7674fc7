"""Test which hosts lose a group's secrets, and when."""

import pytest

from supervisor.fleet.core.declaration import Declaration, DeclaredHost, DeclaredService
from supervisor.fleet.core.status_types import Convergence, FleetHost, FleetService
from supervisor.fleet.planning_messages import SecretFacts
from supervisor.fleet.secrets.rules import Departure, GroupReaders, judge_departures

PENDING, MANUAL, CONVERGED = Convergence.PENDING, Convergence.MANUAL, Convergence.CONVERGED


def judge(place, *, is_loaded=False, state=None, down=(), claims=(), other_secret=None):
    """Return the departure of the reader `old`, which is "listed", "former" or "unknown"."""
    listed = {"new": DeclaredHost(("web",), "new")}
    if place == "listed":
        listed["old"] = DeclaredHost((), "old")
    declaration = Declaration(
        services={"web": DeclaredService('ident = "t/web"', ("web",))},
        hosts=listed,
        former_hosts=("old",) if place == "former" else (),
    )
    hosts = {
        name: FleetHost(name=name, member_id=name, is_reachable=name not in down, is_supported=True)
        for name in ("old", "new")
    }
    hosts["old"].claimed_roles = list(claims)
    if state is not None:
        hosts["old"].services["web"] = FleetService(state=state)
    secrets = {"password": SecretFacts(readers=["old", "new"], admitted=[], stamp=1, is_used=True)}
    if other_secret is not None:
        secrets["other"] = other_secret
    readers = GroupReaders(
        group="web.default",
        secrets=secrets,
        entitled=frozenset(["new"]),
        excluded=frozenset(),
        members=frozenset(["old"] if is_loaded else []),
    )
    return judge_departures(readers, declaration, hosts).get("old")


@pytest.mark.parametrize(
    ("situation", "if_listed", "if_former"),
    [
        ({}, Departure.DUE, Departure.DUE),
        ({"is_loaded": True, "state": PENDING}, Departure.UNLOADING, Departure.UNLOADING),
        ({"is_loaded": True}, Departure.RUNS_BY_HAND, Departure.DUE),
        ({"is_loaded": True, "state": MANUAL}, Departure.RUNS_BY_HAND, Departure.DUE),
        ({"is_loaded": True, "state": CONVERGED, "claims": ["web"]}, Departure.DUE, Departure.DUE),
        ({"is_loaded": True, "down": ["old"]}, Departure.UNREACHABLE, Departure.DUE),
        ({"down": ["old"]}, Departure.DUE, Departure.DUE),
        ({"down": ["new"]}, Departure.IRREPLACEABLE, Departure.IRREPLACEABLE),
        ({"down": ["old", "new"]}, Departure.IRREPLACEABLE, None),
    ],
)
def test_a_host_without_the_role_departs_by_its_situation(situation, if_listed, if_former):
    assert judge("listed", **situation) is if_listed
    assert judge("former", **situation) is if_former
    assert judge("unknown", **situation) is None


@pytest.mark.parametrize(
    ("is_restricted", "expected"), [(False, Departure.IRREPLACEABLE), (True, Departure.DUE)]
)
def test_the_only_reader_of_one_secret_stays_unless_it_is_restricted(is_restricted, expected):
    secret = SecretFacts(
        readers=["old"], admitted=[], stamp=1, is_used=True, is_restricted=is_restricted
    )
    assert judge("former", other_secret=secret) is expected
