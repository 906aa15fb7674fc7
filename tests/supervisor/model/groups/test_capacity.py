"""Tests for the warnings shown as a service group or the ring (cluster) nears its size limits."""

from __future__ import annotations

from dataclasses import replace

from steadlib.limits import RING_FACTS_BYTES
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.capacity import group_warnings, ring_warnings
from supervisor.model.groups.facts import SUPPORTED_FEATURES, HostVersion
from tests.support.ring.records import PEER, member

ALIVE = member(PEER, strategy="rolling")
DEAD, DEPARTED = (
    replace(ALIVE, host_health=health) for health in (MemberHealth.DEAD, MemberHealth.DEPARTED)
)


def get_warnings(
    alive: int, dead: int = 0, features: tuple[str, ...] = SUPPORTED_FEATURES
) -> list[str]:
    members = [*[DEAD] * dead, *[ALIVE] * alive, *[DEPARTED] * 500]
    return [
        str(warning)
        for warning in group_warnings(members, lambda _: HostVersion("0.1.0", frozenset(features)))
    ]


def test_group_warns_at_90_percent_of_the_reachable_member_limit() -> None:
    assert get_warnings(921, dead=500) == []
    (warning,) = get_warnings(922)
    assert "has 922 reachable members" in warning
    assert "--group NAME --force" in warning


def test_warning_counts_unreachable_members_that_fill_the_group() -> None:
    (warning,) = get_warnings(500, dead=1400)
    assert "1,400 are unreachable" in warning
    assert "stead ring depart HOST" in warning


def test_warning_names_older_hosts_with_a_lower_limit() -> None:
    assert get_warnings(230, features=("alarms",)) == []
    (warning,) = get_warnings(200, dead=31, features=("alarms",))
    assert warning.endswith(f"exceeds 256; next: run `stead sup upgrade` on {ALIVE.sys.hostname}")


def test_a_group_without_rollouts_has_no_limit() -> None:
    assert list(group_warnings([replace(ALIVE, strategy="none")] * 3000, lambda _: None)) == []


def test_ring_warns_about_host_count_and_metadata_size() -> None:
    assert list(ring_warnings(4499, RING_FACTS_BYTES * 8 // 10)) == []
    assert [warning.condition for warning in ring_warnings(4500, RING_FACTS_BYTES)] == [
        "the ring has 4,500 reachable hosts",
        "the metadata of all hosts uses 256 MiB",
    ]
