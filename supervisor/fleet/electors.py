"""Move the electorates of the fleet's groups to their declared electors.

This module reads the ring and writes the electorates. core/elector_rules.py makes the decisions.

- No command needs to be running, and no particular host. The group's leader, its present and
  declared electors, and the hosts of its service can all write. A locked ring also requires a
  permit for the group. An elector that does not run the service has none, so the others write.
- The writers take turns, so that they do not write at the same time. The leader writes at once.
  Each further host waits TURN_S longer for the same decision, and so acts only if the earlier ones
  cannot.
- A write names the version that it replaces, and is not marked as an operator's request. That mark
  is how a manual `stead lease electorate` is recognized.
- Electors that the hosts choose themselves depend on each host's view. Such a choice must stay the
  same for CHOICE_S, and the cloud must then list no instance that the writer does not reach.

An *electorate* is the stored set of hosts, the *electors*, that vote on a group's leader. A service
on two hosts gets a *third voter*, chosen among the *spares*, the hosts that do not run it. On AWS,
electors are chosen among the instances that have *proved* their role by signing with its key.
"""

from __future__ import annotations

from math import inf
from typing import Final, assert_never

from steadlib.errors import SteadError
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.condition import sleep_until_tick
from supervisor.base.part import HostPart
from supervisor.cluster.lease.core import documents
from supervisor.cluster.lease.core.lease import find_lagging_electors
from supervisor.cluster.lease.core.recovery import choose_first_token
from supervisor.cluster.lease.electorate_changes import (
    explain_departure,
    is_lost,
    may_abstain,
    read_version,
    write_electorate,
)
from supervisor.cluster.lease.electors import CLOUD_QUERY_S
from supervisor.fleet.core import elector_rules
from supervisor.fleet.core.apply_outcome import Finding
from supervisor.fleet.core.declaration import Declaration, DeclaredElectors
from supervisor.fleet.core.document import Document
from supervisor.fleet.core.elector_rules import (
    Decision,
    ElectorateState,
    HandOver,
    RingView,
    Wait,
    Write,
)
from supervisor.fleet.core.owner_lookup import iter_documents
from supervisor.fleet.core.status_types import Convergence
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.ring_inspection import fetch_role_keys, read_proven_keys
from supervisor.gossip.concurrency.versions import read_current
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring import permits
from supervisor.service.error_isolation import LoopErrorBoundary

CHECK_INTERVAL_S: Final = 2.0  # Other periodic tasks wake up at the same ticks.
TURN_S: Final = 6.0  # A write reaches the next writer, and an election ends, within this time.
# The hosts notice a partition within this time, before which both sides seem to be complete.
CHOICE_S: Final = 30.0


class FleetElectors(HostPart):
    """The background task that makes the declared electors the electorates of their groups."""

    name = "fleet electors"

    def __init__(self, host: Host) -> None:
        self._host = host
        # Each group's latest decision, and the time since which it has been the same.
        self._decisions: dict[str, tuple[Decision, float]] = {}
        # The instances of some roles, and when they were last fetched.
        self._instances: dict[tuple[str, ...], frozenset[str]] = {}
        self._queried_at: dict[tuple[str, ...], float] = {}
        self._last_messages: dict[str, str] = {}
        self._error_boundary = LoopErrorBoundary(host, "changing electors")

    async def run(self) -> None:
        host = self._host
        while not host.shutdown_reason:
            await sleep_until_tick(CHECK_INTERVAL_S)
            earlier, self._decisions = self._decisions, {}
            if not host.sync.is_initial_sync_complete or host.sync.waiting_reason:
                continue
            for document in iter_documents(host.records):
                for name in document.content.declaration.electors:
                    with self._error_boundary.guard(name):
                        await self._check_group(
                            ServiceGroup.parse(name), document, earlier.get(name)
                        )

    async def _check_group(
        self, group: ServiceGroup, document: Document, earlier: tuple[Decision, float] | None
    ) -> None:
        host, own_id = self._host, self._host.sys.member_id
        declared = document.content.declaration.electors[str(group)]
        if declared.third_voter and host.leases.token(group) is not None:
            await self._keep_third_vote(group, document)
        if not elector_rules.differs(declared, host.leases.list_elector_ids(group)):
            return
        electorate = read_electorate(host, group, declared)
        if elector_rules.must_choose_again(declared, electorate):
            await self._choose_again(group, document, electorate, earlier)
            return
        # The file's electors are *suspended*, or not followed, after a manual change or the loss of
        # an elector or the electorate. That can last, so it must not cost a pass over all hosts.
        if elector_rules.explain_suspension(declared, electorate):
            return
        ring = build_ring_view(FleetView(host, document), group, electorate)
        decision = elector_rules.decide(declared, electorate, ring)
        if decision is None or own_id not in ring.writers:
            return
        since = self._remember(group, decision, earlier)
        match decision:
            case Write():
                turn = ring.writers.index(own_id)
                if electorate.members and not electorate.leader:
                    turn += 1  # A change would abandon the election that may be in progress.
                if clock.now() >= since + turn * TURN_S:
                    await self._write(group, declared, decision)
            case HandOver():
                if decision.leader == own_id:
                    host.leases.step_down(group, "the fleet's declaration has other electors")
            case Wait():
                pass
            case _:
                assert_never(decision)

    async def _keep_third_vote(self, group: ServiceGroup, document: Document) -> None:
        """Replace a departing third voter of a group that this host leads."""
        host, declaration = self._host, document.content.declaration
        declared = declaration.electors[str(group)]
        if not elector_rules.lacks_third_vote(declared, read_electorate(host, group, declared)):
            return
        try:
            spares = await self._list_spares(declaration)
        except SteadError as error:
            self._log(group, f"cannot choose a third voter: {error}")
            return
        stored, electorate = host.leases.electorate(group), read_electorate(host, group, declared)
        if stored is None or host.leases.token(group) is None:
            return
        if not elector_rules.lacks_third_vote(declared, electorate):
            return  # It has changed during the query.
        ready = [spare for spare in spares if not may_abstain(host, bytes.fromhex(spare), stored)]
        ring = build_ring_view(FleetView(host, document), group, electorate)
        if write := elector_rules.replace_third_voter(electorate, ring, ready):
            await self._write(group, declared, write)

    async def _list_spares(self, declaration: Declaration) -> list[str]:
        """Return the staying hosts that may be a third voter, the listed ones first."""
        pinned = sorted(filter(None, (item.member_id for item in declaration.hosts.values())))
        roles = tuple(declaration.list_aws_roles())
        has_role_keys = bool(roles and self._host.settings.role_key)
        instances = sorted(await self._list_instances(roles)) if has_role_keys else []
        return [
            member
            for member in (*pinned, *instances)
            if not explain_departure(self._host, bytes.fromhex(member))
        ]

    def _remember(
        self, group: ServiceGroup, decision: Decision, earlier: tuple[Decision, float] | None
    ) -> float:
        """Store a decision, and return the time since which it has been the same."""
        since = earlier[1] if earlier and earlier[0] == decision else clock.now()
        self._decisions[str(group)] = (decision, since)
        return since

    async def _choose_again(
        self,
        group: ServiceGroup,
        document: Document,
        electorate: ElectorateState,
        earlier: tuple[Decision, float] | None,
    ) -> None:
        """Give a group a first electorate after all hosts that knew its electorate have gone."""
        host, declaration = self._host, document.content.declaration
        declared = declaration.electors[str(group)]
        ring = build_ring_view(FleetView(host, document), group, electorate)
        if host.sys.member_id not in ring.writers or not host.settings.role_key:
            return
        try:
            instances = await self._list_instances(declared.roles)
            spares = await self._list_spares(declaration) if declared.third_voter else []
        except SteadError as error:
            self._log(group, f"cannot choose the electors: {error}")
            return
        awaited_count = elector_rules.count_awaited_instances(declaration, declared)
        decision = elector_rules.decide_after_loss(instances, awaited_count, ring, spares)
        if isinstance(decision, Wait):
            self._log(group, decision.reason)
        elif reason := host.ring.missing_instances_reason:
            self._log(group, f"waiting for all instances before choosing the electors: {reason}")
        else:
            delay_s = CHOICE_S + ring.writers.index(host.sys.member_id) * TURN_S
            if clock.now() >= self._remember(group, decision, earlier) + delay_s:
                await host.ring.recheck_missing_hosts(waits_for_launching=True)
                if host.leases.electorate(group) is None:
                    await self._write(group, declared, decision)

    async def _list_instances(self, roles: tuple[str, ...]) -> frozenset[str]:
        """Return the staying members that have proved one of these roles."""
        host = self._host
        if clock.now() >= self._queried_at.get(roles, -inf) + CLOUD_QUERY_S:
            self._queried_at[roles], self._instances[roles] = clock.now(), frozenset()
            await host.ring.recheck_missing_hosts(waits_for_launching=True)
            keys = await fetch_role_keys(host, roles, read_proven_keys(host))
            self._instances[roles] = frozenset().union(*(key.members for key in keys.values()))
        return frozenset(
            member for member in self._instances[roles] if not is_lost(host, bytes.fromhex(member))
        )

    async def _write(self, group: ServiceGroup, declared: DeclaredElectors, write: Write) -> None:
        host = self._host
        previous = host.leases.electorate(group)
        if previous is None and declared.are_instances and host.ring.missing_instances_reason:
            return  # The instances that this ring lacks may be the other side of a partition.
        members = [bytes.fromhex(member) for member in sorted(write.members)]
        first_token = choose_first_token((), clock.wall()) if write.is_fresh_start else 0
        try:
            await write_electorate(
                host.leases, group, members, size=write.size, first_token=first_token
            )
        except (SteadError, OSError) as error:
            self._log(group, f"cannot change the electors: {error}")
            return
        self._last_messages.pop(str(group), None)
        self._log(group, f"{write.reason}, as the fleet's declaration requires")
        host.sync.notify_services_soon()

    def _log(self, group: ServiceGroup, message: str) -> None:
        if message != self._last_messages.get(str(group)):
            self._last_messages[str(group)] = message
            self._host.journal.write("lease", group.service, message, group=str(group))


def read_electorate(host: Host, group: ServiceGroup, declared: DeclaredElectors) -> ElectorateState:
    members = frozenset(host.leases.list_elector_ids(group))
    departing = frozenset(
        member
        for member in members.union(declared.members)
        if explain_departure(host, bytes.fromhex(member))
    )
    electorate = host.leases.electorate(group)
    document = read_current(host.records, documents.electorate_key(group))
    if electorate is None or document is None:
        return ElectorateState(departing=departing)
    # The lineage records only the writes of operators: `seen` has their version numbers. Versions
    # up to `horizon` have no such record, so any of them may have been manual too.
    lineage = document.inherited_lineage
    last_manual_version = max([lineage.horizon, *lineage.seen.values()])
    leader = host.leases.leader(group)
    return ElectorateState(
        members=members,
        version=read_version(host, group),
        manual_version=last_manual_version,
        # An electorate is adopted once a majority of its members votes under this version of it.
        is_adopted=not find_lagging_electors(electorate, host.leases.snapshots(electorate, group)),
        leader=leader[0] if leader is not None else "",
        tiebreaker=(host.leases.find_tiebreaker(group) or b"").hex(),
        departing=departing,
    )


def build_ring_view(view: FleetView, group: ServiceGroup, electorate: ElectorateState) -> RingView:
    """Collect what the elector rules need to know about the hosts, for one group's decision."""
    host, declaration, hosts = view.host, view.declaration, view.hosts
    reachable = [peer for peer in hosts if peer.is_reachable]
    candidates = {*electorate.members, *declaration.electors[str(group)].members}
    # These hosts have lost the service's role, but have yet to unload it. They stay electors until
    # then, because only an elector can hand its lease over.
    assigned, unloading = set(), set()
    for peer in reachable:
        status = peer.services.get(group.service)
        if group.service in declaration.list_services(peer.roles):
            assigned.add(peer.member_id)
        elif status is not None and status.state is Convergence.PENDING:
            unloading.add(peer.member_id)
    reachable_ids = frozenset(peer.member_id for peer in reachable)
    candidates |= assigned
    writers = [member for member in candidates & reachable_ids if may_write(host, group, member)]
    # The first electorate needs a majority of the ring. A lost host that the file has removed is
    # not counted, because it would keep that majority out of reach.
    counted = [
        peer
        for peer in hosts
        if peer.is_reachable or peer.member_id not in declaration.former_hosts
    ]
    # A host that still follows another revision of the file could write other first electors. The
    # informed hosts cannot: they follow this revision, or none, as they have an error or are old.
    informed = [
        peer for peer in reachable if peer.is_current or peer.problem or not peer.is_supported
    ]
    return RingView(
        names={peer.member_id: peer.name for peer in counted},
        reachable=reachable_ids,
        informed=frozenset(peer.member_id for peer in informed),
        assigned=frozenset(assigned),
        unloading=frozenset(unloading),
        writers=tuple(sorted(writers, key=lambda member: (member != electorate.leader, member))),
        has_pending_change=view.has_pending_change,
    )


def may_write(host: Host, group: ServiceGroup, member_id: str) -> bool:
    """Return whether the ring's lock, if there is one, lets a host write a group's electorate."""
    if member_id == host.sys.member_id:
        return not permits.lacks_permit(host.ring, str(group))
    member = host.ring.members.get(bytes.fromhex(member_id))
    return member is not None and permits.is_permitted(host.ring, member, str(group))


def list_differences(view: FleetView) -> list[Finding]:
    """Return a finding for each differing electorate. Its `host` is the name of the group."""
    host, findings = view.host, []
    for name, declared in view.declaration.electors.items():
        group = ServiceGroup.parse(name)
        if not elector_rules.differs(declared, host.leases.list_elector_ids(group)):
            continue
        electorate = read_electorate(host, group, declared)
        ring = build_ring_view(view, group, electorate)
        if finding := elector_rules.find_difference(name, declared, electorate, ring):
            findings.append(finding)
    return findings
