"""Tests for the warnings shown as a service group or the ring (cluster) nears its size limits."""

from __future__ import annotations

from dataclasses import replace

from steadlib.limits import RING_FACTS_BYTES
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.capacity import group_warnings, ring_warnings
from tests.support.explanations import assert_mentions
from tests.support.ring.records import PEER, member

ALIVE = member(PEER, strategy="rolling")
DEAD, DEPARTED = (
    replace(ALIVE, host_health=health) for health in (MemberHealth.DEAD, MemberHealth.DEPARTED)
)


def get_warnings(alive: int, dead: int = 0) -> list[str]:
    """Return the warnings for a group that also has 500 departed members, which never count."""
    members = [*[DEAD] * dead, *[ALIVE] * alive, *[DEPARTED] * 500]
    return [str(warning) for warning in group_warnings(members)]


def test_group_warns_at_90_percent_of_the_reachable_member_limit() -> None:
    """The limit is 1,024 reachable members, so the warning starts at 922."""
    assert get_warnings(alive=921, dead=500) == []
    (warning,) = get_warnings(alive=922)
    assert "has 922 reachable members" in warning
    assert "--group NAME --force" in warning


def test_warning_counts_unreachable_members_that_fill_the_group() -> None:
    """The limit for all members is 2,048, and 1,900 is more than 90% of that."""
    (warning,) = get_warnings(alive=500, dead=1400)
    assert "1,400 are unreachable" in warning
    assert "stead ring depart HOST" in warning


def test_a_group_without_rollouts_has_no_limit() -> None:
    assert list(group_warnings([replace(ALIVE, strategy="none")] * 3000)) == []


def test_ring_warns_about_host_count_and_metadata_size() -> None:
    """The warnings start at 90% of 5,000 hosts and at 90% of the metadata quota."""
    assert list(ring_warnings(reachable=4499, facts_bytes=RING_FACTS_BYTES * 8 // 10)) == []
    assert [
        warning.condition for warning in ring_warnings(reachable=4500, facts_bytes=RING_FACTS_BYTES)
    ] == [
        "the ring has 4,500 reachable hosts",
        "the metadata of all hosts uses 256 MiB",
    ]


def test_each_warning_gives_the_count_and_its_limit() -> None:
    reachable, listed = get_warnings(alive=1000, dead=900)
    assert_mentions(reachable, ALIVE.group, "1,000", "1,024")
    assert_mentions(listed, ALIVE.group, "1,900", "2,048")
    hosts, metadata = map(str, ring_warnings(4500, RING_FACTS_BYTES))
    assert_mentions(hosts, "4,500", "5,000")
    assert_mentions(metadata, "256 MiB")


def test_removing_hosts_is_suggested_only_if_they_are_unreachable() -> None:
    assert len(get_warnings(alive=2000)) == 1
