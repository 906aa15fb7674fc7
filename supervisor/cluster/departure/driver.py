"""Prepare this host's services for leaving their groups. rules.py says what they wait for.

Every planned absence uses this: a reboot, a lost role, and the termination of an instance. The
turns are reserved in the order of the groups, so that two hosts never wait for each other.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from math import inf
from typing import TYPE_CHECKING, assert_never

from msgspec import Struct
from msgspec.structs import replace

from supervisor.base import clock
from supervisor.cluster.departure import rules
from supervisor.cluster.departure.rules import Absence, Concern, Standing
from supervisor.cluster.lease.core.lease import Electorate
from supervisor.cluster.lease.electorate_changes import find_next_electors, is_lost
from supervisor.model.spec.spec import ServiceGroup, Topology
from supervisor.service.turn import REBOOT_CAUSE

if TYPE_CHECKING:
    from supervisor.cluster.lease.driver import Leases
    from supervisor.service.instance import Service


class Obstacle(Struct, frozen=True):
    concern: Concern
    group: ServiceGroup
    reason: str

    def __str__(self) -> str:
        return f"{self.group}: waiting for {self.concern.value}: {self.reason}"


class Departure:
    """One departure of the host, or with `only`, of one group's service.

    Call `advance` repeatedly, and stop the services once it returns None. The turns last until
    then, or until `cancel`. `count_volumes` returns `Standing.volume_count` for a service.
    """

    def __init__(
        self,
        leases: Leases,
        absence: Absence,
        reason: str = REBOOT_CAUSE,
        *,
        only: ServiceGroup | None = None,
        count_volumes: Callable[[str], int] = lambda _: 0,
    ) -> None:
        self._leases, self._host = leases, leases.host
        self._absence, self._reason, self._only = absence, reason, only
        self._count_volumes = count_volumes
        self._began_at = clock.now()
        self._peers: dict[ServiceGroup, set[str]] = {}
        self._shrunk_at: dict[ServiceGroup, float] = {}
        self._served_at: dict[ServiceGroup, float] = {}
        self._reserved: set[ServiceGroup] = set()

    @property
    def has_replica(self) -> bool:
        return any(map(is_replica, self._list_services().values()))

    def advance(
        self, concerns: Collection[Concern] = rules.ORDER, *, expects_replica: bool = False
    ) -> Obstacle | None:
        """Take the steps that are possible, and return the first of these concerns that remains.

        `expects_replica` says that a new member is on its way.
        """
        services = self._list_services()
        for group, service in services.items():
            service.handover.set_giving_up(is_giving_up=self._absence is not Absence.REBOOT)
            if group in self._reserved:
                service.turn.reserve(self._reason)  # A reservation expires unless it is repeated.
        electing = self._leases.local_electors if self._only is None else ()
        groups = sorted({*services, *electing}, key=str)
        standings = {
            group: replace(
                self._observe(group, services.get(group)), expects_replica=expects_replica
            )
            for group in groups
        }
        for concern in concerns:
            for group, standing in standings.items():
                if reason := self._check(concern, standing, services.get(group)):
                    return Obstacle(concern, group, reason)
        return None

    def cancel(self) -> None:
        for service in self._list_services().values():
            if not service.is_unloading:
                service.handover.set_giving_up(is_giving_up=False)
                service.turn.cancel_reservation(self._reason)

    def _list_services(self) -> dict[ServiceGroup, Service]:
        services = {item.spec.service_group: item for item in self._host.services.values()}
        return {group: services[group] for group in services if self._only in (None, group)}

    def _check(self, concern: Concern, standing: Standing, service: Service | None) -> str:
        match concern:
            case Concern.REPLACEMENT:
                return rules.explain_replacement_wait(standing, self._absence)
            case Concern.MAJORITY:
                return rules.explain_majority_wait(standing, self._absence)
            case Concern.TURN:
                return "" if service is None else self._take_turn(standing, service)
            case Concern.CLIENTS:
                if service is None or self._absence is not Absence.REBOOT:
                    return ""
                return service.host.data_guard.prepare_restart(service, is_reboot=True)
            case Concern.HANDOVER:
                return "" if service is None else self._hand_over(standing, service)
            case _:
                assert_never(concern)

    def _take_turn(self, standing: Standing, service: Service) -> str:
        if rules.is_harmless(standing, self._absence):
            return ""
        self._reserved.add(service.spec.service_group)
        if not service.turn.reserve(self._reason):
            return service.turn.blocker or "the other members have yet to respond"
        return rules.explain_settling_wait(standing, self._absence)

    def _hand_over(self, standing: Standing, service: Service) -> str:
        group = service.spec.service_group
        if not rules.must_hand_over(standing, self._absence):
            return "an election is in progress" if service.handover.is_in_progress else ""
        if standing.is_pinned:
            return f"the leader is pinned; next: stead lease pin {group} --none"
        if service.handover.begin(self._reason):
            return "an election is in progress"
        return "no other elector is ready to lead"

    def _observe(self, group: ServiceGroup, service: Service | None) -> Standing:
        host, leases = self._host, self._leases
        members = leases.census.reachable_members(group)
        peers = {member.sys.member_id for member in members} - {host.sys.member_id}
        if not peers >= self._peers.get(group, set()):
            self._shrunk_at[group] = clock.now()
        self._peers[group] = peers
        if any(member.serving for member in members):
            self._served_at[group] = clock.now()
        standing = Standing(
            is_serving=clock.now() < self._served_at.get(group, self._began_at) + rules.OUTAGE_S,
            has_staying_member=any(not is_lost(host, bytes.fromhex(peer)) for peer in peers),
            is_replicated=service is not None and is_replica(service),
            volume_count=self._count_volumes(group.service),
            serving_peers=sum(item.serving for item in members if item.sys.member_id in peers),
            stable_s=clock.now() - max(self._began_at, self._shrunk_at.get(group, -inf)),
            has_leader=leases.leader(group) is not None,
            is_leader=service is not None and service.handover.is_leader,
            is_pinned=leases.orders(group).pinned == leases.own_member_id,
        )
        electorate = leases.electorate(group)
        if electorate is None or leases.own_member_id not in electorate.members:
            return standing
        return (
            self._add_votes(standing, group, electorate) if leases.has_quorum(group) else standing
        )

    def _add_votes(
        self, standing: Standing, group: ServiceGroup, electorate: Electorate
    ) -> Standing:
        host, leases = self._host, self._leases
        standing = replace(standing, elector_count=len(electorate.members))
        if (leader := leases.leader(group)) is None:
            return standing
        leader_id = bytes.fromhex(leader[0])
        others = host.ring.get_responsive_member_ids() - {leases.own_member_id}
        voters = [
            member
            for member, vote in leases.snapshots(electorate, group).items()
            if member in others and not is_lost(host, member)
            if vote.holder == leader_id and vote.electorate == electorate.revision
        ]
        next_electors = find_next_electors(leases, group, electorate, leader_id)
        return replace(
            standing, staying_voters=len(voters), is_electorate_changing=next_electors is not None
        )


def is_replica(service: Service) -> bool:
    has_leader = service.spec.topology is Topology.LEADER and not service.spec.is_job
    return service.spec.should_run and (has_leader or service.turn.is_cluster)
