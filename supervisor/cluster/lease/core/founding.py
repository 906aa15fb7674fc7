"""Decide whether a leader may create its group's data, and when a member without data may start.

A host is empty if the service's data directory is empty, and no init hook or process runs that
could fill it. Each elector publishes that together with its vote. A leader is the group's founder
if every other elector has voted for its current lease as an empty host.

There is therefore only one founder. It stops being empty while it holds the lease, so none of its
votes for a later leader is that of an empty host. An unreachable elector casts no vote.

After an operator has confirmed a loss, the lost members no longer count. That requires a service
that is known to have had data, so that its founder restores a backup instead of starting empty.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from supervisor.cluster.lease.core.lease import Electorate, Snapshot
from supervisor.gossip.messages import MemberId
from supervisor.model.groups.census import GroupMember


def find_possible_data_hosts(
    leader: MemberId,
    token: int,
    electorate: Electorate,
    snapshots: Mapping[MemberId, Snapshot],
    members: Iterable[GroupMember],
) -> list[MemberId]:
    """Return the other electors and members that are not known to be empty."""
    is_empty = {
        bytes.fromhex(member.sys.member_id): member.is_reachable and member.awaits_data
        for member in members
        if not member.is_removed
    }
    for elector in electorate.members:
        vote = snapshots.get(elector, Snapshot())
        is_empty[elector] = vote.is_empty and (vote.holder, vote.holder_token) == (leader, token)
    return sorted(host for host in is_empty if host != leader and not is_empty[host])


def has_other_elector_data(me: MemberId, snapshots: Mapping[MemberId, Snapshot]) -> bool:
    """Return whether an empty host should leave the lease to another elector."""
    return any(not vote.is_empty for elector, vote in snapshots.items() if elector != me)
