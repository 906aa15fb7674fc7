"""Decide whether this host is eligible to lead, and which hosts could take over.

The leader of a service group holds a lease, which is granted by a majority of the electors (the
hosts that vote).
A host casts the vote, but its service acts as the leader. A host whose service cannot lead does not
request the lease. If it already holds the lease, it releases it after half the lease duration,
which is longer than a restart takes. It releases the lease immediately if an operator has stopped
the service and the service is down. A service that is waiting to start is eligible, because it may
be waiting for a leader.

If the leader's host is at risk of termination, the lease moves only to an elector that can lead
immediately, because a leader at risk is better than none. That elector must be reachable, must not
be at risk itself, must have voted for the current lease, must have a ready service, and must not
be excluded by the leader's note. A lease that is pinned to this host does not move.

A host is *impaired* if its service keeps failing or its disk is full. It comes last in elections,
and as the leader, it hands over as soon as an elector that is not impaired can lead.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec import Struct

from supervisor.cluster.lease.core.lease import Electorate, LeaseOrders, Snapshot
from supervisor.cluster.lease.core.note import find_newest
from supervisor.gossip.messages import MemberId
from supervisor.model.lifecycle.events import BACKOFF_STATES, ServiceHealth, ServiceState


class LeaderCandidate(Struct, frozen=True, kw_only=True):
    """The state of a service that decides whether its host may lead."""

    state: ServiceState
    should_run: bool = True  # Whether the service should be running on this host.
    health: ServiceHealth = ServiceHealth.UNKNOWN
    is_job: bool = False  # Whether the service is a job, which is down between runs.
    holds_lease: bool = False
    is_standalone: bool = False  # Whether a fleet file declares the service without a leader.
    keeps_failing: bool = False
    has_full_disk: bool = False  # Whether the service cannot write to its data directory.


def explain_ineligibility(candidate: LeaderCandidate | None) -> str:
    """Return the reason why the host cannot lead, or an empty string if it can."""
    if candidate is None:
        return "the service is not loaded"
    if candidate.is_standalone:
        return "the service does not have the leader topology"
    if candidate.holds_lease and candidate.state is ServiceState.DRAINING:
        return ""  # The process still acts as the leader, and can no longer be reconfigured.
    if not candidate.should_run:
        return "the service is stopped"
    if candidate.is_job:
        return ""
    if candidate.state in BACKOFF_STATES:
        return f"the service is {candidate.state}"
    if candidate.state is ServiceState.READY and candidate.health is ServiceHealth.UNHEALTHY:
        return "the service is unhealthy"
    if candidate.state in (
        ServiceState.DOWN,
        ServiceState.DRAINING,
        ServiceState.STOPPING,
        ServiceState.FINISHING,
    ):
        return "the service is down"
    return ""


def explain_impairment(candidate: LeaderCandidate | None) -> str:
    """Return why the host should lead only if no other one can, or an empty string."""
    if candidate is None:
        return ""
    if candidate.has_full_disk:
        return "the disk with the service's data is full or read-only"
    return "the service keeps failing" if candidate.keeps_failing else ""


def is_ready(candidate: LeaderCandidate) -> bool:
    """Return whether the service could lead immediately, without being started first."""
    is_available = candidate.is_job or candidate.state is ServiceState.READY
    return is_available and not explain_ineligibility(candidate)


def is_stopped_permanently(candidate: LeaderCandidate | None) -> bool:
    """Return whether only an operator can make the service eligible again.

    In that case, the lease is released immediately.
    """
    if candidate is None or candidate.is_standalone:
        return True
    return not candidate.should_run and candidate.state is ServiceState.DOWN


def find_successors(
    leader: MemberId,
    electorate: Electorate,
    snapshots: Mapping[MemberId, Snapshot],
    orders: LeaseOrders,
    *,
    at_risk: Collection[MemberId],
    eligible: Collection[MemberId],
) -> list[MemberId]:
    """Return the electors that can take over from `leader`, the current leader.

    `eligible` holds the reachable members whose services could lead.
    """
    voters = [
        member
        for member, snapshot in snapshots.items()
        if snapshot.accepted and snapshot.holder == leader
    ]
    note = find_newest(snapshot.note for snapshot in snapshots.values())
    candidates = [
        elector
        for elector in electorate.members
        if elector != leader
        and elector not in at_risk
        and elector in eligible
        and elector in voters
        and note.permits(elector)
    ]
    return candidates if orders.pinned != leader else []


def is_failed(candidate: LeaderCandidate | None) -> bool:
    """Return whether the service is crashing or unhealthy, as opposed to being stopped."""
    if candidate is None or not candidate.should_run or candidate.is_job:
        return False
    has_crashed = candidate.state in BACKOFF_STATES or candidate.keeps_failing
    return has_crashed or candidate.health is ServiceHealth.UNHEALTHY
