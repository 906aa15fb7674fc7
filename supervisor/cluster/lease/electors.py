"""Replace electors that have left the ring or whose hosts are at risk of termination.

The electors are the hosts that vote on a service group's leader. Together they form the electorate.
Only a group's leader replaces electors. It must have led for a full lease duration, and a majority
must have adopted the previous change. This ensures that it knows about an earlier leader's changes
and that no two changes overlap.

An elector that is merely unreachable or stopped is kept, because it may return.
core/elector_replacement.py chooses the successor from the group's other members.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from steadlib.errors import SteadError
from supervisor.base import clock
from supervisor.base.condition import sleep_until_tick
from supervisor.base.part import HostPart
from supervisor.cluster.lease.core import documents
from supervisor.cluster.lease.core.elector_replacement import choose_next_electors
from supervisor.cluster.lease.core.lease import find_lagging_electors
from supervisor.gossip.engine.core.record_exchange import has_left
from supervisor.gossip.messages import MemberId
from supervisor.gossip.record_types import departed_key
from supervisor.model.groups.at_risk import read_risk_reason
from supervisor.model.spec.spec import ServiceGroup
from supervisor.service.error_isolation import LoopErrorBoundary

if TYPE_CHECKING:
    from supervisor.cluster.lease.driver import Leases
    from supervisor.service.host_interfaces import HostPort

CHECK_INTERVAL_S: Final = 2.0  # The interval at which a leader checks for electors to replace.
# An electorate's revision number holds its record's version above this many low bits (see
# `documents.revision_number`).
RECORD_VERSION_SHIFT: Final = 24


class Electors(HostPart):
    """The background task that maintains the electorates of the groups this host leads."""

    name = "electors"

    def __init__(self, host: HostPort, leases: Leases) -> None:
        self._host = host
        self._leases = leases
        # For each group that this host leads, the lease's fencing token and when the term began.
        self._terms: dict[ServiceGroup, tuple[int, float]] = {}
        self._last_message = ""
        self._error_boundary = LoopErrorBoundary(host, "replacing electors")

    async def run(self) -> None:
        """Check the electorates periodically until cancelled."""
        while True:
            await sleep_until_tick(CHECK_INTERVAL_S)
            self._update_terms()
            for group in self._terms:
                with self._error_boundary.guard(group.service):
                    await self._check_group(group)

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
        leaving = {
            member: reason
            for member in electorate.members
            if (reason := self._explain_departure(member))
        }
        if not leaving:
            return
        if find_lagging_electors(electorate, self._leases.snapshots(electorate, group)):
            return  # The previous change has not been adopted yet.
        zones = {
            bytes.fromhex(peer.sys.member_id): peer.sys.zone
            for peer in self._host.census.members(group)
        }
        eligible = [
            peer
            for peer in self._leases.eligible_members(group)
            if not read_risk_reason(self._host.records, peer)
        ]
        members = choose_next_electors(
            electorate, self._leases.own_member_id, leaving=leaving, eligible=eligible, zones=zones
        )
        if members is None or self._leases.token(group) != token:
            return
        try:
            body = documents.encode_electorate(members, electorate.lease_s)
            record_version = electorate.revision >> RECORD_VERSION_SHIFT
            await self._host.ring.put(documents.electorate_key(group), body, expect=record_version)
        except (SteadError, OSError) as error:
            message = f"cannot replace an elector: {error}"
        else:
            message = self._describe_change(electorate.members, members, leaving)
        if message != self._last_message:
            self._last_message = message
            self._host.journal.write("lease", group.service, message, group=str(group))

    def _explain_departure(self, member: MemberId) -> str:
        """Return why an elector will no longer vote, or an empty string if it will."""
        if member == self._leases.own_member_id:
            return read_risk_reason(self._host.records, member)
        ring_member = self._host.ring.members.get(member)
        records = self._host.records
        if ring_member is None:
            return "the host is no longer known to the ring"
        if has_left(records.get(departed_key(member)), ring_member.generation):
            return "the host has left the ring"
        return read_risk_reason(records, member)

    def _describe_change(
        self,
        before: tuple[MemberId, ...],
        after: tuple[MemberId, ...],
        leaving: dict[MemberId, str],
    ) -> str:
        name_of = self._leases.get_member_name
        if added := set(after) - set(before):
            member, reason = next(iter(leaving.items()))
            return f"added elector {name_of(added.pop())} to replace {name_of(member)}: {reason}"
        (removed,) = set(before) - set(after)
        return f"removed elector {name_of(removed)}: {leaving[removed]}"
