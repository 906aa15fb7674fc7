"""Find the hosts that have loaded a group's service, but that its rollout does not update."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from supervisor.cluster.rollout.core.document import LEFT_OUT, Rollout, RolloutOutcome
from supervisor.cluster.rollout.core.proposal import RolloutCandidate
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.groups.census import Census
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.groups.facts import HOST_FACT_NAME
from supervisor.ring import permits
from supervisor.ring.lock_notices import list_differing_peers

if TYPE_CHECKING:
    from supervisor.ring.member import Ring

NO_PERMIT: Final = "no permit; see stead ring operators"
# A member's permit can arrive later than its other facts. This allows for a full synchronization.
PERMIT_WAIT_S: Final = 60.0
# The wait for a member with another operator list, which may contain its permit.
LIST_WAIT_S: Final = 300.0


def list_left_out(
    rollout: Rollout, ring: Ring, census: Census, candidates: Iterable[RolloutCandidate]
) -> tuple[RolloutOutcome, ...]:
    """Return the hosts that are neither in a rollout nor known to run its target."""
    group = str(rollout.group)
    shut_down = (
        peer for peer in census.members(group) if peer.host_health is MemberHealth.DEPARTED
    )
    reasons = {
        bytes.fromhex(member.sys.member_id): "the service was not running"
        for member in (*census.inactive.get(group, ()), *census.rebooting, *shut_down)
        if member.group == rollout.group and not member.is_removed
    }
    reasons |= {
        candidate.id: "joined after the rollout began"
        for candidate in candidates
        if candidate.health is not MemberHealth.DEPARTED
        and not rollout.target.matches(candidate.running_state)
    }
    reasons |= {member.id: NO_PERMIT for member in permits.list_unpermitted(ring, group)}
    skipped_ids = {outcome.id for outcome in rollout.skipped}
    outcomes = [
        RolloutOutcome(member_id, member.announcement.name, LEFT_OUT, reason)
        for member_id, reason in reasons.items()
        if rollout.position_of(member_id) is None
        and member_id not in skipped_ids
        and (member := ring.members.get(member_id)) is not None
    ]
    return tuple(sorted(outcomes, key=lambda outcome: outcome.name))


class PermitWatch:
    """The times since which members of one group's roster have been seen without a permit."""

    def __init__(self) -> None:
        self._since: dict[MemberId, float] = {}

    def reset(self) -> None:
        self._since.clear()

    def list_overdue(
        self, ring: Ring, group: str, silent_ids: Iterable[MemberId], now: float
    ) -> list[MemberId]:
        """Return the members without a report that must be skipped, because none would count."""
        self._since = {
            member.id: self._since.get(member.id, now)
            for member in filter(None, map(ring.members.get, silent_ids))
            if member.health is not MemberHealth.DEPARTED
            and not permits.is_permitted(ring, member, group)
            and read_host_fact(ring.records, member.id, HOST_FACT_NAME) is not None
        }
        differing = {peer.id for peer in list_differing_peers(ring)} if self._since else set()
        return [
            member
            for member, since in self._since.items()
            if now - since >= (LIST_WAIT_S if member in differing else PERMIT_WAIT_S)
        ]
