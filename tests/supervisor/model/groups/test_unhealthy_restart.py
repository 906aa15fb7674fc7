"""Tests for deciding when an unhealthy member may restart without taking down its service group.

An empty `wait_reason` allows the restart. `overdue_s` is how long the restart has been due.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.unhealthy_restart import STAGGER_S, decide, explain_no_restart
from tests.support.ring.census import make_group_member

ME = "h5"


def make_member(
    host: str,
    state: str = "ready",
    *,
    health: str = "healthy",
    host_health: MemberHealth = MemberHealth.ALIVE,
) -> GroupMember:
    return replace(
        make_group_member(host, "web", serving=health == "healthy"),
        state=state,
        health=health,
        host_health=host_health,
    )


def make_unhealthy(host: str, host_health: MemberHealth = MemberHealth.ALIVE) -> GroupMember:
    return make_member(host, health="unhealthy", host_health=host_health)


@pytest.mark.parametrize(
    ("others", "wait_reason"),
    [
        ([], ""),
        ([make_member("h1")], ""),
        (
            [make_unhealthy("h9")],
            "only 0 of 1 other members of web.default are serving, and at least half are required",
        ),
        ([make_member("h1"), make_unhealthy("h9")], ""),
        (
            [make_member("h1"), make_unhealthy("h8"), make_unhealthy("h9")],
            "only 1 of 3 other members of web.default are serving, and at least half are required",
        ),
        (
            [make_member("h1"), make_member("h2", "stopping")],
            "web.default on h2 is stopping, and members restart one at a time",
        ),
        ([make_member("h1"), make_member("h2", "crash-looping", health="unknown")], ""),
        (
            [make_member("h1", host_health=MemberHealth.DEAD)],
            "only 0 of 1 other members of web.default are serving, and at least half are required",
        ),
        ([make_unhealthy("h1", host_health=MemberHealth.DEPARTED)], ""),
    ],
    ids=[
        "alone",
        "another serves",
        "no peer serves",
        "half of the peers serve",
        "too few",
        "peer is stopping",
        "peer is crash-looping",
        "peer is unreachable",
        "peer has departed",
    ],
)
def test_member_restarts_only_if_enough_peers_are_serving(
    others: list[GroupMember], wait_reason: str
) -> None:
    """The two sides of a network partition must not both restart all their members."""
    assert decide([*others, make_unhealthy(ME)], ME, overdue_s=0).wait_reason == wait_reason


def test_simultaneously_unhealthy_members_restart_in_sequence() -> None:
    """The delay lets the second member learn of the first member's restart."""
    members = [make_unhealthy("h1"), make_member("h2"), make_member("h3"), make_unhealthy(ME)]
    assert decide(members, "h1", overdue_s=0).wait_reason == ""
    assert (
        decide(members, ME, overdue_s=0).wait_reason
        == "web.default on h1 is unhealthy too, and members restart one at a time"
    )
    assert decide(members, ME, overdue_s=STAGGER_S).wait_reason == ""


def test_reason_for_not_restarting_is_explained() -> None:
    assert (
        explain_no_restart(restart_after=0, was_healthy=True, name="web")
        == "not restarted automatically: restart_after is not set; next: stead svc restart web"
    )
    assert "no health check has passed" in explain_no_restart(
        restart_after=3, was_healthy=False, name="web"
    )
    assert explain_no_restart(restart_after=3, was_healthy=True, name="web") == ""
