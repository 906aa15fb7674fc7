"""When a service that hangs is restarted: never a whole group at once."""

from __future__ import annotations

from dataclasses import replace

import pytest

from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.unhealthy_restart import STAGGER_S, decide, explain_no_restart
from tests.support.ring.census import member

ME = "h5"


def other(
    host: str,
    state: str = "ready",
    *,
    health: str = "healthy",
    presence: MemberHealth = MemberHealth.ALIVE,
) -> GroupMember:
    return replace(
        member(host, "web", serving=health == "healthy"),
        state=state,
        health=health,
        host_health=presence,
    )


def sick(host: str, presence: MemberHealth = MemberHealth.ALIVE) -> GroupMember:
    return other(host, health="unhealthy", presence=presence)


@pytest.mark.parametrize(
    ("others", "waits_for"),
    [
        ([], ""),
        ([other("h1")], ""),
        (
            [sick("h9")],
            "only 0 of 1 other members of web.default are serving, and at least half are required",
        ),
        ([other("h1"), sick("h9")], ""),
        (
            [other("h1"), sick("h8"), sick("h9")],
            "only 1 of 3 other members of web.default are serving, and at least half are required",
        ),
        (
            [other("h1"), other("h2", "stopping")],
            "web.default on h2 is stopping, and members restart one at a time",
        ),
        ([other("h1"), other("h2", "crash-looping", health="unknown")], ""),
        (
            [other("h1", presence=MemberHealth.DEAD)],
            "only 0 of 1 other members of web.default are serving, and at least half are required",
        ),
        ([sick("h1", presence=MemberHealth.DEPARTED)], ""),
    ],
    ids=[
        "alone",
        "another serves",
        "none does",
        "half do",
        "too few",
        "one moves",
        "one is down by itself",
        "not heard",
        "left for good",
    ],
)
def test_a_member_restarts_while_enough_others_serve(
    others: list[GroupMember], waits_for: str
) -> None:
    """Two halves of a ring that do not hear each other must not both restart everything."""
    assert decide([*others, sick(ME)], ME, overdue_s=0).wait_reason == waits_for


def test_of_two_that_hang_at_once_one_goes_first() -> None:
    """The other one hears of it before its own time comes."""
    members = [sick("h1"), other("h2"), other("h3"), sick(ME)]
    assert decide(members, "h1", overdue_s=0).wait_reason == ""
    assert (
        decide(members, ME, overdue_s=0).wait_reason
        == "web.default on h1 is unhealthy too, and members restart one at a time"
    )
    assert decide(members, ME, overdue_s=STAGGER_S).wait_reason == ""


def test_why_nothing_restarts_it_is_said() -> None:
    assert (
        explain_no_restart(0, was_healthy=True, name="web")
        == "not restarted automatically: restart_after is not set; next: stead svc restart web"
    )
    assert "no health check has passed" in explain_no_restart(3, was_healthy=False, name="web")
    assert explain_no_restart(3, was_healthy=True, name="web") == ""
