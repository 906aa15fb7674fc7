"""How the states of all hosts add up to the outcome of a revision."""

import pytest
from msgspec.structs import replace

from steadlib.errors import ErrorCode
from supervisor.fleet.core.apply_outcome import (
    PATIENCE_S,
    Finding,
    Kind,
    describe,
    judge,
    list_findings,
    summarize_progress,
)
from supervisor.fleet.core.declaration import Declaration, DeclaredHost
from supervisor.fleet.core.status_types import Convergence, FleetHost, FleetService
from supervisor.model.groups.change_outcome import ChangeOutcome, ChangeState
from tests.support.explanations import assert_mentions
from tests.support.ring.records import PEER, WEB
from tests.support.sim.fleet.declarations import declare_service

DECLARATION = Declaration(services={"web": declare_service("web")})
EDITED = Finding(Kind.MANUAL, "edited", str(WEB))


def make_host(state="converged", **fields):
    return FleetHost(
        name="h1",
        member_id=PEER.id.hex(),
        is_reachable=True,
        is_supported=True,
        roles=["web"],
        services={"web": FleetService(state=Convergence(state), **fields)},
    )


@pytest.mark.parametrize(
    ("host", "kind", "state"),
    [
        (replace(make_host(), is_reachable=False), "unreachable", ChangeState.UNCONFIRMED),
        (replace(make_host(), is_supported=False), "too_old", ChangeState.UNCONFIRMED),
        (replace(make_host(), problem="no space"), "failed", ChangeState.FAILED),
        (replace(make_host(), is_current=False), "pending", ChangeState.PENDING),
        (make_host("failed"), "failed", ChangeState.FAILED),
        (make_host("pending"), "pending", ChangeState.PENDING),
        (make_host("pending", is_blocked=True), "blocked", ChangeState.UNCONFIRMED),
        (make_host("manual"), "manual", ChangeState.UNCONFIRMED),
    ],
)
def test_a_lasting_obstacle_decides_the_outcome_and_names_its_host(host, kind, state):
    outcome = judge("fleet", list_findings(DECLARATION, [host]), PATIENCE_S)
    assert (outcome.subject, outcome.state, outcome.data) == ("fleet", state, {kind: ["h1"]})
    assert "h1" in outcome.reason
    assert outcome.next_step


def test_a_new_failure_is_not_final():
    findings = list_findings(DECLARATION, [make_host("failed")])
    assert judge("fleet", findings, PATIENCE_S - 1).state is ChangeState.FAILING


@pytest.mark.parametrize(
    "trouble", [{}, {"is_reachable": False}, {"is_supported": False}, {"problem": "no space"}]
)
def test_a_host_without_roles_does_not_hold_up_a_revision(trouble):
    bystander = replace(make_host(), roles=[], services={}, **trouble)
    findings = list_findings(DECLARATION, [make_host(), bystander])
    assert judge("fleet", findings, 0).state is ChangeState.APPLIED


@pytest.mark.parametrize(
    ("kinds", "state"),
    [
        ([Kind.UNDOING], ChangeState.FAILING),
        ([Kind.QUEUED], ChangeState.PENDING),
        ([Kind.UNDONE], ChangeState.ROLLED_BACK),
        ([Kind.PENDING, Kind.UNDONE], ChangeState.FAILING),
        ([Kind.UNREACHABLE, Kind.UNDONE], ChangeState.ROLLED_BACK),
    ],
)
def test_a_rollback_decides_the_outcome_after_the_wait_for_everything_else(kinds, state):
    findings = [Finding(kind, "cause", str(WEB)) for kind in kinds]
    assert judge("fleet", findings, PATIENCE_S).state is state


def test_only_a_rollback_of_configurations_alone_has_their_error_code():
    config = Finding(Kind.UNDONE, "cause", "db.default", is_about_config=True)
    spec = Finding(Kind.UNDONE, "cause", "web.default")
    assert judge("fleet", [config], 0).codes.rolled_back is ErrorCode.CONFIG_ROLLED_BACK
    assert judge("fleet", [config, spec], 0).codes.rolled_back is not ErrorCode.CONFIG_ROLLED_BACK


@pytest.mark.parametrize(
    ("hosts", "listed", "kind", "facts"),
    [
        ([], {}, Kind.NOTICE, ["web"]),
        ([], {"h2": DeclaredHost(("web",))}, Kind.UNREACHABLE, ["h2"]),
        ([make_host("stopped", reason="by ann")], {}, Kind.NOTICE, ["h1", "web", "by ann"]),
        ([replace(make_host(), is_reachable=False)], {}, Kind.UNREACHABLE, ["h1"]),
        ([replace(make_host(), is_supported=False)], {}, Kind.TOO_OLD, ["h1"]),
        ([replace(make_host(), is_current=False)], {}, Kind.PENDING, ["h1"]),
        ([make_host(), replace(make_host("manual"), roles=[])], {}, Kind.NOTICE, ["h1"]),
        (
            [make_host(), replace(make_host(), roles=[], is_reachable=False)],
            {},
            Kind.NOTICE,
            ["h1"],
        ),
        ([make_host(), replace(make_host(), roles=[], problem="full")], {}, Kind.FAILED, ["full"]),
    ],
)
def test_each_finding_is_explained(hosts, listed, kind, facts):
    (finding,) = list_findings(replace(DECLARATION, hosts=listed), hosts)
    assert finding.kind is kind
    assert finding.next_step or kind is Kind.NOTICE
    assert_mentions(*describe([finding]), *facts)


def test_summaries_begin_with_the_most_important_findings():
    pending = [
        Finding(Kind.PENDING, f"cause{number}", "h1", f"hint{number}") for number in range(4)
    ]
    lost = Finding(Kind.UNREACHABLE, "lost", "h2")
    outcome = judge("fleet", [*pending, lost, Finding(Kind.NOTICE, "stopped", "h3")], 0)
    assert outcome.reason.split("; ") == describe([*pending[:3], lost])
    assert (outcome.next_step, outcome.data) == (
        "hint0",
        {"pending": ["h1"], "unreachable": ["h2"]},
    )
    assert_mentions(summarize_progress(pending[:2]), "cause0", 1)
    assert [summarize_progress([pending[0], lost])] == describe(pending[:1])
    assert judge("fleet", [], 0) == ChangeOutcome(ChangeState.APPLIED, "fleet")
