"""Handle `stead ring status`, `members`, `records`, `join` and `depart`.

A ring's members share state as replicated *records*. The general rules in table.py apply.

- A member is identified by its name, its ID or a prefix of its ID. An ambiguous name is rejected
  with a list of the candidates.
- `join` completes when a new member is alive, or a live member has one of the given addresses.
- `depart` completes when the other members have been notified.
"""

from __future__ import annotations

import asyncio
from typing import Final

from steadlib.errors import FormatError, LimitError, SteadError, UnavailableError, UsageError
from steadlib.limits import DEPARTURE_REASON_MAX, RING_JOINS_MAX
from supervisor.api import permits
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.progress import reporting_published
from supervisor.gossip.discovery.names import resolve
from supervisor.gossip.discovery.source import parse_peer
from supervisor.gossip.engine.core.record_exchange import has_left
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import Address, MemberHealth, MemberId
from supervisor.gossip.record_types import departed_key
from supervisor.model.groups.capacity import group_warnings, ring_warnings
from supervisor.model.groups.member_versions import iter_version_errors
from supervisor.model.messages.ring import (
    DepartRing,
    DiscoveryReport,
    ExplainDiscovery,
    GetRingStatus,
    JoinRing,
    LimitWarning,
    ListMembers,
    ListRecords,
    MemberDeparted,
    MemberList,
    RecordList,
    RingJoined,
    RingStatus,
)
from supervisor.model.settings import format_listen_address
from supervisor.ring.lookup import find_member
from supervisor.ring.status import (
    CAUSES,
    count_rejected_packets,
    member_rows,
    record_rows,
    ring_status,
)

# How long `ring join` waits for a response. This covers a DNS lookup and one or two probes.
RING_JOIN_S: Final = 10.0
# The interval between attempts to contact a peer. Packets can be lost, and the peer may still be
# starting.
CONTACT_INTERVAL_S: Final = 0.5
RESOLVE_S: Final = 5.0  # The timeout for resolving one hostname.
MEMBERS_NAMED_MAX: Final = 5  # The number of contacted members that `ring join` names.


def to_wall_time(monotonic_time: float) -> float:
    """Convert a monotonic timestamp to wall-clock time."""
    return clock.wall() - clock.now() + monotonic_time


@handler()
async def status(host: Host, request: GetRingStatus, _: ProgressCallback) -> RingStatus:
    warnings = [*ring_warnings(host.ring.members.live_count, host.records.facts_size)]
    warnings += [
        warning for members in host.census.groups.values() for warning in group_warnings(members)
    ]
    reply = ring_status(host.ring, clock.now(), to_wall_time)
    reply.limits = [LimitWarning(*warning) for warning in warnings]
    reply.limits += [
        LimitWarning(str(error), "changes that involve it are refused", error.next)
        for error in iter_version_errors(host.records, host.ring.members.list_live_members())
    ]
    return reply


@handler()
async def members(host: Host, request: ListMembers, _: ProgressCallback) -> MemberList:
    rows = member_rows(host.ring, clock.now(), to_wall_time)
    return MemberList(rows=rows, omitted_count=len(host.ring.members) - len(rows))


@handler()
async def records(host: Host, request: ListRecords, _: ProgressCallback) -> RecordList:
    rows, left_out = record_rows(host.ring, request.prefix, reveal=request.reveal)
    return RecordList(rows, left_out)


@handler()
async def explain(host: Host, request: ExplainDiscovery, say: ProgressCallback) -> DiscoveryReport:
    """Return the candidate peers from each of this supervisor's discovery sources."""
    if host.ring.departure_reason:
        say(f"peer discovery is disabled on this host: {host.ring.departure_reason}")
    return DiscoveryReport(sources=await host.ring.explain_discovery())


@handler()
async def join(host: Host, request: JoinRing, say: ProgressCallback) -> RingJoined:
    """Contact the given addresses until a ring member responds.

    If this host has left the ring, its departure is withdrawn first.
    """
    if not (peers := request.addresses):
        raise FormatError("request", "has no addresses")
    if len(peers) > RING_JOINS_MAX:
        raise LimitError(
            "addresses",
            f"exceed the limit of {RING_JOINS_MAX}",
            next="pass fewer addresses; one reachable member is enough",
        )
    ring = host.ring
    addresses = await find_addresses(peers)
    if addresses <= {ring.address, ring.members.me.address}:
        raise UsageError(
            ", ".join(peers),
            "is this host's own address",
            next="specify the address of another member",
        )
    # Remember the current state. Packets rejected from now on can explain a failure, and a member
    # that becomes alive means success.
    rejected_before = count_rejected_packets(ring)
    alive_before = frozenset() if ring.departure_reason else get_live_peer_ids(host)
    await ring.rejoin()
    deadline = clock.now() + (RING_JOIN_S if request.wait_s is None else request.wait_s)
    while not (contacted := find_contacted_members(host, addresses, alive_before)):
        if (remaining_s := deadline - clock.now()) <= 0:
            rejected_after = count_rejected_packets(ring)
            reason = explain_join_failure(rejected_before, rejected_after, encrypted=ring.encrypted)
            raise UnavailableError(
                f"ring at {', '.join(peers)}",
                f"no member responded{reason}",
                next="run `stead ring status` on both hosts",
            )
        ring.join(sorted(addresses))
        await host.changed.wait_until(
            lambda: bool(find_contacted_members(host, addresses, alive_before)),
            min(remaining_s, CONTACT_INTERVAL_S),
        )
    names = ", ".join(member.display_name for member in contacted[:MEMBERS_NAMED_MAX])
    if len(contacted) > MEMBERS_NAMED_MAX:
        names += " …"
    say(f"joined the ring with {names}")
    return RingJoined(
        ring=ring.name or None,
        contacted_ids=[member.id.hex() for member in contacted],
        alive=len(get_live_peer_ids(host)) + 1,  # This host also counts.
    )


async def find_addresses(names: list[str]) -> frozenset[Address]:
    """Resolve peers to network addresses.

    Raise UsageError if a peer is malformed, or UnavailableError if none can be resolved.
    """
    peers = [parse_peer(name) for name in names]
    addresses: set[Address] = set()
    errors = []
    for host, port in peers:
        try:
            async with asyncio.timeout(RESOLVE_S):
                addresses |= await resolve(host, port)
        except (OSError, TimeoutError) as error:  # Continue with the remaining names.
            reason = getattr(error, "strerror", None) or "DNS lookup timed out"
            errors.append(f"{host}: {reason}")
    if not addresses:
        raise UnavailableError(
            ", ".join(names), "; ".join(errors), next="use an IP address instead of a hostname"
        )
    return frozenset(addresses)


def get_live_peer_ids(host: Host) -> frozenset[MemberId]:
    """Return the IDs of the other members that are considered alive.

    Suspect members are included. Otherwise, `join` would mistake one that proves to be alive for a
    new member.
    """
    table = host.ring.members
    return frozenset(member.id for member in table.list_live_members() if member is not table.me)


def find_contacted_members(
    host: Host, addresses: frozenset[Address], alive_before: frozenset[MemberId]
) -> list[RingMember]:
    """Return the live members that are newly alive or have one of the addresses."""
    table = host.ring.members
    live_members = [
        member for member in table if member.health is MemberHealth.ALIVE and member is not table.me
    ]
    return [
        member
        for member in live_members
        if member.id not in alive_before or member.address in addresses
    ]


def explain_join_failure(before: dict[str, int], after: dict[str, int], *, encrypted: bool) -> str:
    """Return the likely reason for a failed join, based on rejected packet counts.

    A peer that does not have this host's ring key cannot report an error at all.
    """
    increased = [reason for reason, count in after.items() if count > before.get(reason, 0)]
    explanations = [CAUSES[reason] for reason in increased if reason in CAUSES]
    causes = [cause for cause, _remedy in explanations]
    if causes:
        return f", but {'; '.join(causes)}"
    if encrypted:
        return (
            "; members with a different ring key do not respond, so compare `stead ring key list` "
            "on both hosts"
        )
    return ""


@handler()
async def depart(host: Host, request: DepartRing, say: ProgressCallback) -> MemberDeparted:
    """Permanently remove a member from the ring, or leave the ring if none is named."""
    ring = host.ring
    reason = request.reason
    if len(reason) > DEPARTURE_REASON_MAX:
        raise FormatError("--why", f"is longer than {DEPARTURE_REASON_MAX} characters")
    member_name = request.member
    member = find_member(ring, member_name) if member_name else ring.members.me
    address = format_listen_address(member.address)
    reply = MemberDeparted(
        member=member.id.hex(), name=member.announcement.name, ring=ring.name or None
    )
    permits.announce_withdrawal(host, member.id, member.display_name, say)
    if member is ring.members.me:
        try:  # A host can always leave, and cannot publish afterward.
            await permits.withdraw_permits(host, member.id)
        except SteadError as error:
            remedy = f"on another host, run stead ring depart {member.announcement.name}"
            say(progress.warning(f"the host keeps its permits: {error}; next: {remedy}"))
        await _leave_ring(host, address, reason, say)
    else:
        await _remove_member(host, member, reason, say)
        with reporting_published(f"{member.display_name} has been removed", say):
            await permits.withdraw_permits(host, member.id)
    return reply


async def _remove_member(
    host: Host, member: RingMember, reason: str, say: ProgressCallback
) -> None:
    label = member.display_name
    # Check the departure record rather than the member's health. A host that was only stopped also
    # shows as departed, but rollouts still wait for it.
    if has_left(host.records.get(departed_key(member.id)), member.generation):
        say(f"{label} has already left the ring")
        return
    is_alive = member.health is MemberHealth.ALIVE
    await host.ring.remove_member(member.id, reason or "removed by an operator")
    message = f"removed {label} and its records from the ring"
    if is_alive:
        message += "; the host is still running and will leave when it is notified"
    say(message)
    say("its services are not affected; to rejoin, run on that host: stead ring join ADDRESS")


async def _leave_ring(host: Host, own_address: str, reason: str, say: ProgressCallback) -> None:
    ring = host.ring
    if ring.departure_reason:
        say(f"this host has already left the ring: {ring.departure_reason}")
        return
    peer_count = len(get_live_peer_ids(host))
    await ring.depart(reason or "stead ring depart")
    say(
        "this host has left the ring and will not rejoin, even after a restart; "
        f"{describe_notified(peer_count)}"
    )
    say(
        "its services keep running but are no longer visible to other hosts; to rejoin: "
        f"stead ring join ADDRESS (this host's address was {own_address})"
    )


def describe_notified(peer_count: int) -> str:
    if not peer_count:
        return "there are no other members"
    if peer_count == 1:
        return "1 other member was notified"
    return f"{peer_count} other members were notified"
