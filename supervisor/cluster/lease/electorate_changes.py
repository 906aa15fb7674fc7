"""Read from the ring what a change of an electorate depends on, and write the new electorate."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from steadlib.errors import ConflictError
from supervisor.base import clock
from supervisor.cluster.lease.core import documents
from supervisor.cluster.lease.core.elector_replacement import choose_next_electors
from supervisor.cluster.lease.core.lease import Electorate, next_lease_s
from supervisor.gossip.engine.core.record_exchange import has_left
from supervisor.gossip.messages import MemberId
from supervisor.gossip.presets import PRESETS
from supervisor.gossip.record_types import departed_key
from supervisor.model.groups.at_risk import is_leaving, read_risk_reason
from supervisor.model.spec.spec import ServiceGroup

if TYPE_CHECKING:
    from supervisor.cluster.lease.driver import Leases
    from supervisor.service.host import HostResources

# A forced electorate skips this many versions, so that none that a lost elector has can replace it.
UNSEEN_VERSIONS_MAX: Final = 1000


def read_version(host: HostResources, group: ServiceGroup) -> int:
    """Return the version of a group's electorate document, or 0 if there is none."""
    record = host.records.get(documents.electorate_key(group))
    return record.version.major if record is not None else 0


async def write_electorate(
    leases: Leases,
    group: ServiceGroup,
    members: Sequence[MemberId],
    *,
    size: int = 0,
    first_token: int = 0,
    is_recovering: bool | None = None,
    is_requested: bool = False,
) -> None:
    """Replace the electorate that this host knows now. Its lease duration stays.

    A `first_token` marks an electorate that no majority has agreed to. Without one, the previous
    value stays, as does `is_recovering`.
    """
    host, previous = leases.host, leases.electorate(group)
    if previous is not None and set(members) != set(previous.members) and not first_token:
        _require_tiebreak(leases, group)
    lease_s = next_lease_s(previous, PRESETS[host.settings.ring.preset].lease_s)
    previous = previous or Electorate(0, ())
    body = documents.encode_electorate(
        tuple(members),
        lease_s,
        size=size,
        first_token=max(first_token, previous.first_token),
        is_recovering=previous.is_recovering if is_recovering is None else is_recovering,
    )
    key, version = documents.electorate_key(group), read_version(host, group)
    revision = version + UNSEEN_VERSIONS_MAX if first_token else None
    await host.ring.put(key, body, expect=version, revision=revision, requested=is_requested)


def _require_tiebreak(leases: Leases, group: ServiceGroup) -> None:
    """Refuse to change an electorate in which another host can lead without this one's vote."""
    tiebreaker = leases.find_tiebreaker(group) or _find_possible_tiebreaker(leases, group)
    if tiebreaker is not None and tiebreaker != leases.own_member_id:
        name = leases.get_member_name(tiebreaker)
        raise ConflictError(
            f"electorate of {group}",
            f"has two members, so only its last leader, {name}, can change it",
            next=f"run the command on {name}; if that host is lost: stead lease recover {group}",
        )


def _find_possible_tiebreaker(leases: Leases, group: ServiceGroup) -> MemberId | None:
    """Return the other of two electors if it has been unreachable since it got this host's vote."""
    elector = leases.local_electors.get(group)
    if elector is None or not leases.keeps_notes(group):
        return None
    electorate, candidate = elector.lease.electorate, elector.lease.state.promised_to
    is_pair = len(electorate.members) == 2
    return (
        candidate if is_pair and candidate in leases.missing_electors(group, electorate) else None
    )


def explain_absence(host: HostResources, member: MemberId) -> str:
    """Return why a host is no longer a member of the ring, or an empty string if it is one."""
    if member.hex() == host.sys.member_id:
        return ""
    if (ring_member := host.ring.members.get(member)) is None:
        return "the host is no longer known to the ring"
    if has_left(host.records.get(departed_key(member)), ring_member.generation):
        return "the host has left the ring"
    return ""


def explain_departure(host: HostResources, member: MemberId) -> str:
    """Return why the leader replaces an elector, or an empty string if it does not."""
    return explain_absence(host, member) or read_risk_reason(host.records, member)


def is_lost(host: HostResources, member: MemberId) -> bool:
    """Return whether a host has left the ring, or is certain to."""
    return bool(explain_absence(host, member)) or is_leaving(host.records, member)


def may_abstain(host: HostResources, member: MemberId, electorate: Electorate) -> bool:
    """Return whether a host has returned so recently that it may not vote yet.

    Adding it would raise the majority, and could cost the leader its lease.
    """
    known = host.ring.members.get(member)
    if known is None or known is host.ring.members.me:
        return False
    return clock.now() < known.health_changed_at + electorate.acceptor_duration_s


def find_next_electors(
    leases: Leases, group: ServiceGroup, electorate: Electorate, leader: MemberId
) -> tuple[MemberId, ...] | None:
    """Return the electors after the leader's next change, or None if it has none to make."""
    host = leases.host
    leaving = [member for member in electorate.members if explain_departure(host, member)]
    if not leaving and len(electorate.members) >= electorate.full_size:
        return None
    zones = {
        bytes.fromhex(peer.sys.member_id): peer.sys.zone for peer in leases.census.members(group)
    }
    reachable = host.ring.get_responsive_member_ids()
    candidates = set(leases.eligible_members(group))
    if electorate.is_recovering:
        # A lost member that returns may have the only data, and cannot be ready before it leads.
        candidates |= reachable.intersection(_list_members_with_data(leases, group))
    eligible = [peer for peer in candidates if not read_risk_reason(host.records, peer)]
    leaving.sort(key=lambda member: member in reachable)
    lost = [member for member in leaving if is_lost(host, member)]
    return choose_next_electors(
        electorate, leader, leaving=leaving, eligible=eligible, zones=zones, lost=lost
    )


def _list_members_with_data(leases: Leases, group: ServiceGroup) -> list[MemberId]:
    members = (*leases.census.members(group), *leases.census.inactive.get(str(group), ()))
    return [
        bytes.fromhex(member.sys.member_id)
        for member in members
        if not (member.is_removed or member.awaits_data)
    ]
