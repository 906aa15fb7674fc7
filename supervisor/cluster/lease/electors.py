"""Replace electors that have left the ring or whose hosts are at risk of termination.

The electors are the hosts that vote on a service group's leader. Together they form the electorate.
Only a group's leader replaces electors. It must have led for a full lease duration, and a majority
must have adopted the previous change. This ensures that it knows about an earlier leader's changes
and that no two changes overlap.

An elector that is merely unreachable or stopped is kept, because it may return.
core/elector_replacement.py chooses the successor from the group's other members. If the cloud has
terminated a majority, there is no leader, and core/recovery.py applies.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from steadlib.errors import SteadError
from supervisor.base import clock
from supervisor.base.condition import sleep_until_tick
from supervisor.base.part import HostPart
from supervisor.cluster.lease.core.lease import find_lagging_electors
from supervisor.cluster.lease.electorate_changes import (
    explain_departure,
    find_next_electors,
    may_abstain,
    write_electorate,
)
from supervisor.cluster.lease.recovery import (
    is_automatic_writer,
    measure_wait_s,
    plan_recovery,
    recover,
)
from supervisor.gossip.messages import MemberId
from supervisor.model.spec.spec import ServiceGroup
from supervisor.service.error_isolation import LoopErrorBoundary

if TYPE_CHECKING:
    from supervisor.cluster.lease.driver import Leases
    from supervisor.service.host_interfaces import HostPort

CHECK_INTERVAL_S: Final = 2.0  # The interval at which a leader checks for electors to replace.
CLOUD_QUERY_S: Final = 15.0  # The interval between attempts to recover a group.


class Electors(HostPart):
    """The background task that maintains the electorates of the groups this host leads."""

    name = "electors"

    def __init__(self, host: HostPort, leases: Leases, count_volumes: Callable[[str], int]) -> None:
        self._host = host
        self._leases = leases
        self._count_volumes = count_volumes
        # For each group that this host leads, the lease's fencing token and when the term began.
        self._terms: dict[ServiceGroup, tuple[int, float]] = {}
        self._last_message = ""
        self._next_query_at = 0.0
        self._error_boundary = LoopErrorBoundary(host, "replacing electors")

    async def run(self) -> None:
        """Check the electorates periodically until cancelled."""
        while True:
            await sleep_until_tick(CHECK_INTERVAL_S)
            self._update_terms()
            for group in self._terms:
                with self._error_boundary.guard(group.service):
                    await self._check_group(group)
            for group in self._leases.groups():
                with self._error_boundary.guard(group.service), suppress(SteadError, OSError):
                    await self._recover_if_terminated(group)

    def _update_terms(self) -> None:
        """Record the groups that this host leads. A new token starts a new term."""
        tokens = {
            group: token
            for group in list(self._leases.local_electors)
            if (token := self._leases.token(group)) is not None
        }
        ongoing_terms = {
            group: (token, since)
            for group, (token, since) in self._terms.items()
            if tokens.get(group) == token
        }
        self._terms = {
            group: ongoing_terms.get(group, (token, clock.now())) for group, token in tokens.items()
        }

    async def _check_group(self, group: ServiceGroup) -> None:
        """Add or remove one elector if any is leaving and the change is safe."""
        electorate = self._leases.electorate(group)
        token, since = self._terms[group]
        if electorate is None or clock.now() < since + electorate.acceptor_duration_s:
            return
        leases = self._leases
        if electorate.is_recovering and leases.find_serving_token(group) == token:
            with suppress(SteadError, OSError):
                await write_electorate(
                    leases, group, electorate.members, size=electorate.size, is_recovering=False
                )
            return
        members = find_next_electors(leases, group, electorate, leases.own_member_id)
        if members is None or leases.token(group) != token:
            return
        added = set(members).difference(electorate.members)
        if any(may_abstain(leases.host, member, electorate) for member in added):
            return
        if find_lagging_electors(electorate, leases.snapshots(electorate, group)):
            return  # The previous change has not been adopted yet.
        message = self._describe_change(electorate.members, members)
        try:
            await write_electorate(leases, group, members, size=electorate.full_size)
        except (SteadError, OSError) as error:
            message = f"cannot replace an elector: {error}"
        self._log(group, message)

    def _log(self, group: ServiceGroup, message: str) -> None:
        if message != self._last_message:
            self._last_message = message
            self._host.journal.write("lease", group.service, message, group=str(group))

    def _describe_change(self, before: tuple[MemberId, ...], after: tuple[MemberId, ...]) -> str:
        name_of = self._leases.get_member_name
        reasons = {member: explain_departure(self._leases.host, member) for member in before}
        if removed := next((member for member in before if member not in after), None):
            return f"removed elector {name_of(removed)}: {reasons[removed]}"
        addition = f"added elector {name_of(after[-1])}"
        if departing := next((member for member in before if reasons[member]), None):
            return f"{addition} to replace {name_of(departing)}: {reasons[departing]}"
        return f"{addition}, because the electorate had shrunk"

    async def _recover_if_terminated(self, group: ServiceGroup) -> None:
        leases, ring = self._leases, self._host.ring
        if leases.leader(group) is not None or ring.departure_reason or self._host.shutdown_reason:
            return
        plan = plan_recovery(leases, group)
        if plan is None or leases.has_quorum(group) or measure_wait_s(leases, plan):
            return
        if not is_automatic_writer(leases, group, plan) or clock.now() < self._next_query_at:
            return
        volume_count = self._count_volumes(group.service)
        if plan.host_count < volume_count:
            present = f"{plan.host_count} of {volume_count}"
            self._log(group, f"waiting for the hosts with the data volumes: {present} are back")
            return
        # Instances that this host does not reach may have replaced the terminated electors.
        self._next_query_at = clock.now() + CLOUD_QUERY_S
        await ring.recheck_missing_hosts(waits_for_launching=True)
        if not ring.missing_instances_reason and plan == plan_recovery(leases, group):
            self._next_query_at = 0.0
            await recover(leases, group, plan, is_requested=False)
