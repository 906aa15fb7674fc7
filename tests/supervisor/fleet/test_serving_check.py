"""When a host's report that a service has converged counts."""

from types import SimpleNamespace

import pytest

from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.service_statuses import CONVERGED, build_pending
from supervisor.fleet.core.serving_check import (
    BEHIND,
    NOT_SERVING,
    NOT_UNLOADED,
    Expectation,
    require_serving,
)
from supervisor.fleet.core.status_types import Convergence, FleetHost, FleetService
from supervisor.model.groups.census import TurnStep
from tests.support.ring.records import PEER, THIRD, member
from tests.support.sim.fleet.declarations import declare_service

DECLARATION = Declaration(services={"web": declare_service("web")})
AT_VERSION_2 = FleetService(state=Convergence.CONVERGED, version=2)


def expect(*members, version=None, must_serve=True):
    return {"web": Expectation(version=version, must_serve=must_serve, members=members)}


def correct(status, expectations, *, roles=("web",), retained=()):
    host = FleetHost(
        name="h1",
        member_id=PEER.id.hex(),
        is_reachable=True,
        is_supported=True,
        roles=list(roles),
        services={"web": status},
    )
    (corrected,) = require_serving([host], DECLARATION, expectations, retained)
    assert host.services == {"web": status}
    return corrected.services["web"]


@pytest.mark.parametrize(
    ("expectations", "expected"),
    [
        pytest.param(expect(member()), CONVERGED, id="serving"),
        pytest.param(expect(member(serving=False)), NOT_SERVING, id="not-serving"),
        pytest.param(expect(member(THIRD)), NOT_SERVING, id="only-another-host-serves"),
        pytest.param(
            expect(member(turn=SimpleNamespace(step=TurnStep.WAITING))),
            NOT_SERVING,
            id="waiting-to-restart",
        ),
        pytest.param(
            expect(member(serving=False, failure=SimpleNamespace(reason="it crashed"))),
            build_pending("it crashed"),
            id="explained-by-its-failure",
        ),
        pytest.param(expect(must_serve=False), CONVERGED, id="declared-as-stopped"),
        pytest.param({}, CONVERGED, id="checked-by-a-rollout"),
    ],
)
def test_a_service_has_converged_only_while_it_serves(expectations, expected):
    assert correct(CONVERGED, expectations) == expected


@pytest.mark.parametrize("must_serve", [True, False])
@pytest.mark.parametrize(
    ("version", "expected"), [(None, AT_VERSION_2), (1, BEHIND), (2, AT_VERSION_2), (3, BEHIND)]
)
def test_a_service_needs_its_groups_version(version, must_serve, expected):
    expectations = expect(member(), version=version, must_serve=must_serve)
    assert correct(AT_VERSION_2, expectations) == expected


def test_a_service_that_no_rollout_has_given_a_version_is_not_behind():
    assert correct(CONVERGED, expect(member(), version=2)) == CONVERGED


@pytest.mark.parametrize(("retained", "expected"), [(["web"], CONVERGED), (["db"], NOT_UNLOADED)])
def test_a_removed_service_counts_only_while_it_is_retained(retained, expected):
    assert correct(CONVERGED, expect(), roles=(), retained=retained) == expected


@pytest.mark.parametrize("roles", [(), ("web",)])
@pytest.mark.parametrize("state", sorted(set(Convergence) - {Convergence.CONVERGED}))
def test_any_other_report_is_believed(state, roles):
    status = FleetService(state=state, reason="cause")
    assert correct(status, expect(), roles=roles) == status
