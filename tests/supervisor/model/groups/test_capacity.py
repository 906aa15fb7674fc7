"""Warnings before the limits of a group and of the ring."""

from __future__ import annotations

from dataclasses import replace

from steadlib.limits import RING_FACTS_BYTES
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.capacity import group_warnings, ring_warnings
from supervisor.model.groups.facts import SUPPORTED_FEATURES, HostVersion
from tests.support.ring.records import PEER, member

ALIVE = member(PEER, strategy="rolling")
DEAD, DEPARTED = (
    replace(ALIVE, host_health=each) for each in (MemberHealth.DEAD, MemberHealth.DEPARTED)
)


def warned(alive: int, dead: int = 0, knows: tuple[str, ...] = SUPPORTED_FEATURES) -> list[str]:
    members = [*[DEAD] * dead, *[ALIVE] * alive, *[DEPARTED] * 500]
    return [
        str(each)
        for each in group_warnings(members, lambda _: HostVersion("0.1.0", frozenset(knows)))
    ]


def test_a_group_is_warned_of_at_nine_tenths_of_its_reachable_members() -> None:
    assert warned(921, dead=500) == []
    (warning,) = warned(922)
    assert "has 922 reachable members" in warning
    assert "--group NAME --force" in warning


def test_unreachable_members_are_named_when_they_fill_the_roster() -> None:
    (warning,) = warned(500, dead=1400)
    assert "1,400 are unreachable" in warning
    assert "stead ring depart HOST" in warning


def test_earlier_versions_are_named_before_the_group_is_too_large_for_them() -> None:
    assert warned(230, knows=("alarms",)) == []
    (warning,) = warned(200, dead=31, knows=("alarms",))
    assert warning.endswith(f"exceeds 256; next: run `stead sup upgrade` on {ALIVE.sys.hostname}")


def test_a_group_without_rollouts_has_no_limit() -> None:
    assert list(group_warnings([replace(ALIVE, strategy="none")] * 3000, lambda _: None)) == []


def test_the_ring_is_warned_of_for_its_hosts_and_for_their_facts() -> None:
    assert list(ring_warnings(4499, RING_FACTS_BYTES * 8 // 10)) == []
    assert [each.condition for each in ring_warnings(4500, RING_FACTS_BYTES)] == [
        "the ring has 4,500 reachable hosts",
        "the metadata of all hosts uses 256 MiB",
    ]
