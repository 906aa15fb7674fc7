"""Run leader election for this host's service groups.

The leader holds a time-limited lease, which a majority of the electors (the hosts that vote) has
granted. Each lease has a unique fencing token. This driver feeds the lease state machine in
core/lease.py, writes promises to disk, publishes votes as facts (ring records that only this host
writes) and determines each group's leader.

- A promise is written to disk before it is published.
- The group's electorate document defines the electors, regardless of which members are alive.
- A service with the leader topology has a leader even on a host that is not an elector. The leader
  is the member that a majority of electors has accepted (see core/leader_view.py).
- The token of a held lease is revalidated on every use.
- A leader hands over before a planned stop (see service/handover.py), and if its host is at risk of
  termination (see core/eligibility.py). Without a successor, it releases the lease once it is down.
- A working leader that releases its lease publishes that, so that its successor's hooks can require
  all of its data (see `get_handover_term`).
- An upgrade or a crash of the supervisor keeps the leases and votes (see paused_leases.py).
- The leader's service can leave a note for its successors (see core/note.py and note_files.py).
- The holder process kills a service that outlives its lease (see enforcement.py).
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from hart.runtime.local_files import is_data_dir_empty, is_on_share
from steadlib.errors import SteadError
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.cluster.lease import note_files, paused_leases
from supervisor.cluster.lease.candidates import build_local_candidate, build_remote_candidate
from supervisor.cluster.lease.core import documents, founding
from supervisor.cluster.lease.core.eligibility import (
    explain_impairment,
    explain_ineligibility,
    find_successors,
    is_failed,
    is_ready,
    is_stopped_permanently,
)
from supervisor.cluster.lease.core.leader_view import LeaderView
from supervisor.cluster.lease.core.lease import (
    Electorate,
    Lease,
    LeaseOrders,
    Snapshot,
    find_missing_for_quorum,
    find_tiebreaker,
    keeps_notes,
)
from supervisor.cluster.lease.core.note import Note, find_newest
from supervisor.cluster.lease.enforcement import Enforcement
from supervisor.cluster.lease.local_elector import LocalElector
from supervisor.gossip.messages import MemberId
from supervisor.holder.client.connection import HolderClient
from supervisor.model.groups.at_risk import hosts_at_risk, is_leaving, read_risk_reason
from supervisor.model.groups.census import Census
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.lifecycle.events import BACKOFF_STATES, UP_STATES, ServiceState
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.timeline.core.entry import EntryKind
from supervisor.ring import permits
from supervisor.service.error_isolation import LoopErrorBoundary

if TYPE_CHECKING:
    from supervisor.service.host import HostResources
    from supervisor.service.host_interfaces import CensusSyncPort
    from supervisor.service.instance import Service

SUITABILITY_INTERVAL_S: Final = 10.0  # The interval between runs of the suitability hook.
POLL_INTERVAL_S = 1.0
ELECTION_POLL_S = 0.1
INITIAL_SYNC_TIMEOUT_S: Final = 60.0


class Leases(HostPart):
    """The background task that manages all leases on this host."""

    name = "leases"

    def __init__(self, host: HostResources, sync: CensusSyncPort) -> None:
        self.host = host
        self._sync = sync
        self.own_member_id = bytes.fromhex(host.sys.member_id)
        # This host's elector in each group in which it votes.
        self.local_electors: dict[ServiceGroup, LocalElector] = {}
        self.suitability: dict[ServiceGroup, int] = {}
        self._suitability_due: dict[ServiceGroup, float] = {}
        self._suitability_tasks: dict[ServiceGroup, asyncio.Task[None]] = {}
        self._leaders: dict[str, tuple[str, int]] = {}
        self._leader_views: dict[ServiceGroup, LeaderView] = {}
        # The leases that this host keeps although it is at risk of termination.
        self._kept_at_risk: set[ServiceGroup] = set()
        self._is_paused = False
        self._started_at = clock.now()
        self._enforcement = Enforcement(host, self.local_electors)
        self._error_boundary = LoopErrorBoundary(host, "leader election")

    # Queries

    @property
    def census(self) -> Census:
        return self._sync.census

    def facts(self) -> dict[str, bytes]:
        """Return this member's lease snapshots as ring facts."""
        return {
            documents.fact_name(group): documents.encode_snapshot(elector.published)
            for group, elector in self.local_electors.items()
            if elector.published is not None
        }

    def token(self, group: ServiceGroup) -> int | None:
        """Return the token of the lease that this host currently holds, or None."""
        elector = self.local_electors.get(group)
        return elector.lease.get_held_token(clock.now()) if elector is not None else None

    @property
    def leaders(self) -> dict[str, tuple[str, int]]:
        """Each group's leader and token. The same object is returned until they change."""
        return self._leaders

    def leader(self, group: ServiceGroup) -> tuple[str, int] | None:
        """Return a group's leader and its token, or None if there is no leader."""
        return self._leaders.get(str(group))

    def groups(self) -> list[ServiceGroup]:
        """Return all groups that have an electorate."""
        return [
            ServiceGroup.parse(key.split("/")[1])  # The key is group/GROUP/electorate.
            for key in self.host.records.keys("group/")
            if key.endswith("/electorate")
        ]

    def electorate(self, group: ServiceGroup) -> Electorate | None:
        return documents.read_electorate(self.host.records.get(documents.electorate_key(group)))

    def get_renewal(self, group: ServiceGroup) -> float | None:
        """Return a value that changes with each renewal of a group's lease, or None without one."""
        view = self._leader_views.get(group)
        return view.expires_at if view is not None and self.leader(group) else None

    def get_recovery_term(self, group: ServiceGroup) -> int:
        """Return the first token of a recovery after which no leader has served yet, or 0."""
        electorate = self.electorate(group)
        return electorate.first_token if electorate and electorate.is_recovering else 0

    def get_handover_term(self, group: ServiceGroup) -> int:
        """Return the token that another host has released while its service worked, or 0.

        The handover ends when a later leader has served, or when that host is lost.
        """
        electorate = self.electorate(group)
        if electorate is None:
            return 0
        others = self.get_live_members() - {self.own_member_id}
        votes = self.snapshots(electorate, group)
        return max((votes[member].handed_over for member in others & votes.keys()), default=0)

    def count_electors(self, group: ServiceGroup) -> int:
        return len(self.list_elector_ids(group))

    def list_elector_ids(self, group: ServiceGroup) -> list[str]:
        electorate = self.electorate(group)
        return [member.hex() for member in electorate.members] if electorate is not None else []

    def has_quorum(self, group: ServiceGroup) -> bool:
        """Return whether a quorum of the electors is known to be alive.

        This lets a leader detect a network partition before its lease expires.
        """
        electorate = self.electorate(group)
        return electorate is not None and not self._find_missing(
            group, electorate, self.get_live_members()
        )

    def find_tiebreaker(self, group: ServiceGroup) -> MemberId | None:
        """Return the one of two electors whose own vote is a quorum, if there is one."""
        electorate = self.electorate(group)
        if electorate is None:
            return None
        return find_tiebreaker(electorate, self.snapshots(electorate, group))

    def keeps_notes(self, group: ServiceGroup) -> bool:
        """Return whether all electors of a group can store the leader's note."""
        electorate = self.electorate(group)
        return electorate is not None and keeps_notes(self.snapshots(electorate, group).values())

    def find_newest_note(self, group: ServiceGroup, electorate: Electorate) -> Note:
        return find_newest(vote.note for vote in self.snapshots(electorate, group).values())

    def orders(self, group: ServiceGroup) -> LeaseOrders:
        return documents.read_orders(self.host.records.get(documents.orders_key(group)))

    def snapshots(self, electorate: Electorate, group: ServiceGroup) -> dict[MemberId, Snapshot]:
        """Return the snapshots of all electors, including this host."""
        snapshots = {}
        for member in electorate.members:
            elector = self.local_electors.get(group)
            own_snapshot = (
                elector.published if member == self.own_member_id and elector is not None else None
            )
            vote = read_host_fact(self.host.records, member, documents.fact_name(group))
            snapshot = own_snapshot or documents.read_snapshot(vote)
            if snapshot is not None:
                snapshots[member] = snapshot
        return snapshots

    @property
    def has_all_votes(self) -> bool:
        """Whether the votes of all live electors have arrived, which takes time at startup."""
        living = self.get_live_members() - {self.own_member_id}
        for group in self.groups():
            electorate = self.electorate(group)
            if electorate is None:
                continue
            votes = self.snapshots(electorate, group)
            if any(member not in votes for member in living.intersection(electorate.members)):
                return False
        return True

    def get_live_members(self) -> frozenset[MemberId]:
        """Return the members that are alive or suspect."""
        return frozenset(member.id for member in self.host.ring.members.list_live_members()) | {
            self.own_member_id
        }

    def missing_electors(self, group: ServiceGroup, electorate: Electorate) -> list[MemberId]:
        """Return the unreachable electors if there is no quorum, otherwise an empty list."""
        return self._find_missing(group, electorate, self.host.ring.get_responsive_member_ids())

    def _find_missing(
        self, group: ServiceGroup, electorate: Electorate, alive: frozenset[MemberId]
    ) -> list[MemberId]:
        missing = find_missing_for_quorum(electorate, alive)
        return [] if missing and self.find_tiebreaker(group) in alive else missing

    def explain_no_leader(self, group: ServiceGroup) -> str:
        """Explain why a group with the leader topology has no leader."""
        electorate = self.electorate(group)
        if electorate is None:
            return f"no electorate is configured: stead lease electorate {group} HOST HOST HOST"
        if missing := self.missing_electors(group, electorate):
            names = ", ".join(self.get_member_name(member) for member in missing)
            verb = "is" if len(missing) == 1 else "are"
            return (
                f"no quorum: {names} {verb} unreachable, and {electorate.majority} votes are "
                f"needed; if they are lost for good: stead lease recover {group}"
            )
        if pin := self.orders(group).pinned:
            suffix = (
                ""
                if pin in self.host.ring.get_responsive_member_ids()
                else ", which is unreachable"
            )
            return (
                f"no leader: leadership is pinned to {self.get_member_name(pin)}{suffix}; next: "
                f"stead lease pin {group} --none"
            )
        elector = self.local_electors.get(group)
        return (
            f"no leader yet: {elector.lease.status_reason}"
            if elector is not None
            else "no leader yet"
        )

    def is_host_empty(self, group: ServiceGroup) -> bool:
        """Return whether this host has no data of a service, and nothing is creating any."""
        service = self.host.services.get(group.service)
        idle_states = (ServiceState.DOWN, ServiceState.WAITING, *BACKOFF_STATES)
        if service is not None and service.machine.state not in idle_states:
            return False
        if service is not None and service.host.init_hooks.has_unclaimed(group.service):
            return False
        service_dir = self.host.root.service(group.service)
        if is_on_share(service_dir):
            return False  # A share may hang, and all members have its files.
        return is_data_dir_empty(service_dir / "data") or self._has_lost_data(group)

    def is_founder(self, group: ServiceGroup) -> bool:
        """Return whether this host leads a group in which no other host has data."""
        return self._find_possible_data_hosts(group) == []

    def _find_possible_data_hosts(self, group: ServiceGroup) -> list[MemberId] | None:
        """Return the other hosts that may have data, or None if this host does not lead."""
        token, electorate, census = self.token(group), self.electorate(group), self.census
        if token is None or electorate is None:
            return None
        members = [*census.members(group), *census.inactive.get(str(group), ())]
        if electorate.is_recovering and self._has_lost_data(group):
            reachable = self.host.ring.get_responsive_member_ids()
            members = [item for item in members if bytes.fromhex(item.sys.member_id) in reachable]
        return founding.find_possible_data_hosts(
            self.own_member_id, token, electorate, self.snapshots(electorate, group), members
        )

    def _has_lost_data(self, group: ServiceGroup) -> bool:
        service = self._find_service(group)
        return service is not None and service.host.data_guard.has_lost_data(service.name)

    def explain_wait_for_data(self, group: ServiceGroup) -> str:
        """Return why an empty member can neither create nor copy the data, or an empty string."""
        hosts = self._find_possible_data_hosts(group)
        if hosts is None:
            leader = self.census.leader(group)
            return "" if leader is not None and leader.serving else "the leader is not serving yet"
        return f"{', '.join(map(self.get_member_name, hosts))} may have it" if hosts else ""

    def get_member_name(self, member: MemberId) -> str:
        ring_member = self.host.ring.members.get(member)
        return ring_member.display_name if ring_member is not None else member.hex()[:8]

    # Upgrades

    def renew_all(self) -> None:
        """Begin to renew the held leases, so that they outlast an upgrade."""
        for group, elector in self.local_electors.items():
            elector.lease.renew(clock.now(), self.snapshots(elector.lease.electorate, group))
        self.host.changed.notify_all()

    def pause(self, next_holder: HolderClient) -> None:
        """Stop voting, and pass the leases on to the next holder and the next supervisor."""
        self._is_paused = True
        self._enforcement.send_all(next_holder)
        self._save_leases()

    def _save_leases(self) -> bool:
        """Return whether the next supervisor will find either the present state or none."""
        leases = {
            str(group): elector.lease.pause()
            for group, elector in self.local_electors.items()
            if not elector.abstains
        }
        saved = paused_leases.PausedLeases(self.host.holder.identity, clock.now(), leases)
        return not leases or paused_leases.save(self.host.root.sup, saved)

    def resume(self) -> None:
        """Continue with the leases that the previous supervisor has saved, if any."""
        host, now = self.host, clock.now()
        for name, paused in paused_leases.take(host.root.sup, host.holder.identity, now).items():
            group = ServiceGroup.parse(name)
            elector = self._create_elector(group, paused.electorate)
            if elector.resume(paused):
                self.local_electors[group] = elector
        self._save_leases()

    # The main loop

    async def run(self) -> None:
        """Update the leases and the known leaders until cancelled."""
        await self._sync.wait_for_initial_sync(INITIAL_SYNC_TIMEOUT_S)
        changes = ChangeWatch(self._sync.services_notified)
        while True:
            changes.consume_if_due()
            is_electing = False
            if not self.host.ring.departure_reason:
                for group in self._list_elector_groups():
                    with self._error_boundary.guard(group.service), suppress(SteadError, OSError):
                        is_electing |= self._update_lease(group)
            with self._error_boundary.guard("leases"), suppress(SteadError, OSError):
                self._enforcement.update()
                self.update_leaders()
                for group in self._leader_views:
                    if (service := self._find_service(group)) is not None:
                        service.preparation.retry_if_data_is_available()
            if not self.local_electors and not self._leader_views:  # No group has an electorate.
                await changes.wait_until_due()
                continue
            is_urgent = is_electing or self._enforcement.is_demoting
            with suppress(TimeoutError):
                async with asyncio.timeout(ELECTION_POLL_S if is_urgent else self._next_check_s()):
                    await self.host.changed.wait()

    def _next_check_s(self) -> float:
        """Return the seconds until the next check.

        The loop must wake in time to renew a lease and to notice an expiry immediately, because
        another host may lead one second later.
        """
        deadlines = [
            elector.lease.renew_at
            for elector in self.local_electors.values()
            if elector.held_token is not None
        ]
        deadlines += [
            self._leader_views[group].expires_at
            for group in self._leader_views
            if str(group) in self._leaders
        ]
        delays_s = [max(ELECTION_POLL_S, deadline - clock.now()) for deadline in deadlines]
        return min([POLL_INTERVAL_S, *delays_s])

    async def close(self) -> None:
        """Release all leases at shutdown, so that other hosts need not wait for expiry."""
        led_groups = [
            group
            for group, elector in self.local_electors.items()
            if elector.held_token is not None
        ]
        for group in led_groups:
            with suppress(SteadError, OSError):
                self._update_lease(group)
        if led_groups:
            await asyncio.sleep(self.host.ring.propagation_s)

    def _list_elector_groups(self) -> list[ServiceGroup]:
        """Return the groups in which this host is an elector."""
        groups = []
        for group in self.groups():
            electorate = self.electorate(group)
            if group in self.local_electors or (
                electorate is not None and self.own_member_id in electorate.members
            ):
                groups.append(group)
        return groups

    def _create_elector(self, group: ServiceGroup, electorate: Electorate) -> LocalElector:
        directory = self.host.settings.leases_dir
        return LocalElector(directory, group, self.own_member_id, electorate, self._started_at)

    def _update_lease(self, group: ServiceGroup) -> bool:
        """Update one lease and return whether a round is in progress."""
        electorate = self.electorate(group)
        now = clock.now()
        if electorate is None or self._is_paused:
            return False
        elector = self.local_electors.get(group)
        if elector is None:
            elector = self.local_electors[group] = self._create_elector(group, electorate)
        if elector.abstains:
            return False
        elector.lease.adopt_electorate(electorate, now)
        self._advance_lease(elector, electorate, now)
        self._record_held_token(elector, now)
        awaits_note = self._exchange_note(elector, now)
        return awaits_note or elector.lease.state.phase not in ("idle", "hold")

    def _exchange_note(self, elector: LocalElector, now: float) -> bool:
        """Pass a leader's notes to and from its service, and return whether one may come soon."""
        group, service = elector.group, self._find_service(elector.group)
        if elector.held_token is None or service is None or service.run.prepared is None:
            return False
        var_dir = self.host.root.service(service.name) / "var"
        is_kept = self.keeps_notes(group) and service.run.prepared.templates.uses_note
        if is_kept:
            text = note_files.read_request(var_dir, elector.held_token)
        else:
            text = ""  # This service would not keep the note true.
            note_files.discard_request(var_dir)
        if text is not None:
            write = partial(Lease.write_note, text=text, now=now, written_at=int(clock.wall()))
            if elector.vote(write, self._save_leases):
                self._sync.publish()
        snapshots = self.snapshots(elector.lease.electorate, group)
        note = elector.lease.get_recorded_note(now, snapshots)
        if is_kept and note is not None:
            note_files.write_recorded(var_dir, note)
        return is_kept and service.reconfiguration.is_hook_running

    def _advance_lease(self, elector: LocalElector, electorate: Electorate, now: float) -> None:
        """Run the state machine once, then save and publish this host's vote if it changed."""
        group = elector.group
        service = self._find_service(group)
        is_up = service is not None and service.machine.state in UP_STATES
        suitability = self.suitability.get(group, 0) if is_up else 0
        self._schedule_suitability_hook(group, service, now)
        candidate = build_local_candidate(service)
        at_risk = hosts_at_risk(self.host.records, electorate.members)
        impairment = explain_impairment(candidate)
        handover_reason = self._find_handover_reason(group, electorate, at_risk, impairment)
        if self.token(group) and (impairment or is_failed(candidate)):
            elector.lease.note_failure(now)
        elector.lease.note_serving_leader(self.find_serving_token(group))
        is_giving_up = service is not None and service.handover.is_giving_up
        update = partial(
            Lease.update,
            now=now,
            snapshots=self.snapshots(electorate, group),
            orders=self.orders(group),
            suitability=suitability,
            alive=self.get_live_members(),
            ineligible_reason=handover_reason
            or explain_ineligibility(candidate)
            or self._explain_missing_data(service, electorate)
            or self._explain_missing_permit(service, electorate),
            release_now=bool(handover_reason) or is_stopped_permanently(candidate),
            at_risk=at_risk,
            is_empty=self.is_host_empty(group),
            is_last_resort=bool(impairment) or is_giving_up,
        )
        if elector.vote(update, self._save_leases):
            self._sync.publish()

    def find_serving_token(self, group: ServiceGroup) -> int:
        """Return the leader's token if its service has taken over, or 0."""
        leader, token = self.census.leader(group), self.census.lease_token(group)
        if leader is None or token is None or not leader.serving:
            return 0
        return token if leader.accepted_term == token else 0

    def _explain_missing_data(self, service: Service | None, electorate: Electorate) -> str:
        if service is None or not service.preparation.awaits_data:
            return ""
        snapshots = self.snapshots(electorate, service.spec.service_group)
        if founding.has_other_elector_data(self.own_member_id, snapshots):
            return "it has no data, and another elector may have some"
        return ""

    def _explain_missing_permit(self, service: Service | None, electorate: Electorate) -> str:
        """Return why a missing permit keeps this host from leading, or an empty string.

        A service that has run here may lead for as long as no permitted elector has the service.
        """
        if service is None:
            return ""
        group = str(service.spec.service_group)
        reason = permits.explain_missing_permit(self.host.ring, group)
        if not reason or service.spec.is_job or service.preparation.awaits_permit:
            return reason
        census = self.census
        others = {
            bytes.fromhex(member.sys.member_id)
            for member in (*census.members(group), *census.inactive.get(group, ()))
            if member.is_reachable and member.state != ServiceState.DOWN
        } - {self.own_member_id}
        return reason if others.intersection(electorate.members) else ""

    def _record_held_token(self, elector: LocalElector, now: float) -> None:
        """Remember this host's token, and log when the host gains or loses the lease."""
        if not elector.refresh_token(now):
            return
        token = elector.held_token
        change = (
            f"is the leader (token {token})"
            if token is not None
            else f"is no longer the leader: {elector.lease.status_reason}"
        )
        host, group = self.host, elector.group
        host.journal.write(
            "lease", group.service, f"this host {change}", group=str(group), token=token or 0
        )
        host.local_timeline.record(clock.wall(), EntryKind.LEADER, change, group=str(group))

    def _find_handover_reason(
        self,
        group: ServiceGroup,
        electorate: Electorate,
        at_risk: frozenset[MemberId],
        impairment: str,
    ) -> str:
        """Return the reason to hand the lease to a successor, or an empty string to keep it."""
        if impairment and self.token(group):
            votes = self.snapshots(electorate, group)
            successors = self.find_successors(group, electorate)
            if any(not votes[member].is_last_resort for member in successors):
                return impairment
        # A host that is leaving hands over in its turn.
        is_urgent = self.own_member_id in at_risk and not is_leaving(
            self.host.records, self.own_member_id
        )
        if not is_urgent or self.token(group) is None:
            self._kept_at_risk.discard(group)
            return ""
        if self.find_successors(group, electorate):
            self._kept_at_risk.discard(group)
            return read_risk_reason(self.host.records, self.own_member_id)
        if group not in self._kept_at_risk:
            self._kept_at_risk.add(group)
            message = (
                "this host is at risk of termination but remains the leader because no other "
                "elector is eligible"
            )
            self.host.journal.write("lease", group.service, message, group=str(group))
        return ""

    def step_down(self, group: ServiceGroup, reason: str) -> float | None:
        """Release this host's lease if another elector can lead now.

        Return the time by which a successor should have been elected, or None if the lease is kept.
        """
        electorate = self.electorate(group)
        if not electorate or not self.token(group) or not self.find_successors(group, electorate):
            return None
        lease = self.local_electors[group].lease
        lease.release(reason, clock.now())
        self._update_lease(group)
        self.update_leaders()
        return lease.cooldown_until

    def find_successors(self, group: ServiceGroup, electorate: Electorate) -> list[MemberId]:
        return find_successors(
            self.own_member_id,
            electorate,
            self.snapshots(electorate, group),
            self.orders(group),
            at_risk=hosts_at_risk(self.host.records, electorate.members),
            eligible=self.eligible_members(group),
        )

    def eligible_members(self, group: ServiceGroup) -> list[MemberId]:
        """Return the group's reachable members whose services could lead now."""
        service = self._find_service(group)
        is_job = service is not None and service.job is not None
        reachable = self.host.ring.get_responsive_member_ids()
        candidates = {
            bytes.fromhex(peer.sys.member_id): build_remote_candidate(peer, is_job=is_job)
            for peer in self.census.reachable_members(group)
        }
        return [
            member
            for member, candidate in candidates.items()
            if member in reachable and is_ready(candidate)
        ]

    def _find_service(self, group: ServiceGroup) -> Service | None:
        service = self.host.services.get(group.service)
        return service if service is not None and service.spec.service_group == group else None

    def _schedule_suitability_hook(
        self, group: ServiceGroup, service: Service | None, now: float
    ) -> None:
        """Run the suitability hook in the background. Its result applies when it finishes."""
        if (
            service is None
            or service.run.prepared is None
            or service.machine.state not in UP_STATES
            or now < self._suitability_due.get(group, 0.0)
        ):
            return
        if not (service.run.prepared.service_dir / "hooks" / "suitability").exists():
            return
        self._suitability_due[group] = now + SUITABILITY_INTERVAL_S
        self._suitability_tasks[group] = service.error_boundary.spawn(
            partial(self._run_suitability_hook, group, service), "suitability hook"
        )

    async def _run_suitability_hook(self, group: ServiceGroup, service: Service) -> None:
        outcome = await service.hooks.run("suitability")
        output = outcome.last_line.strip() if outcome.ok else ""
        # Limit the number so that it fits into a 64-bit field of the published snapshot.
        is_number = output.isascii() and output.isdecimal() and len(output) < 20
        self.suitability[group] = min(int(output), 1 << 62) if is_number else 0

    def update_leaders(self) -> None:
        """Determine each group's leader. A host that has left the ring sees no leaders."""
        leaders: dict[str, tuple[str, int]] = {}
        groups = [] if self.host.ring.departure_reason else self.groups()
        for group in groups:
            electorate = self.electorate(group)
            if electorate is None:
                continue
            own_token = self.token(group)
            observed = self._leader_views.setdefault(group, LeaderView()).update(
                electorate, self.snapshots(electorate, group), clock.now()
            )
            if own_token is not None:
                leaders[str(group)] = self.own_member_id.hex(), own_token
            elif observed is not None:
                leader_id, token = observed
                is_live_peer = (
                    leader_id != self.own_member_id and leader_id in self.get_live_members()
                )
                if is_live_peer:
                    leaders[str(group)] = leader_id.hex(), token
        if leaders != self._leaders:
            previous = self._leaders
            self._leaders = leaders
            self._sync.refresh_render_census()
            # Update services immediately, because another host may lead before the next
            # announcement.
            for service in list(self.host.services.values()):
                name = str(service.spec.service_group)
                if previous.get(name) != leaders.get(name):
                    service.retry_or_rerender()
            self._sync.notify_services_soon()
