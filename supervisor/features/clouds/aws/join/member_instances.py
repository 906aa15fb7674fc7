"""Track the EC2 instances of the ring's members.

This module publishes this member's instance, determines which member polls AWS, and removes members
whose instance was terminated. It is used only in rings that have a `--join ec2:…` source. The
decision logic is in core/instances.py.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from steadlib.clouds.aws.client import Aws, CallTarget
from steadlib.errors import SteadError, with_next
from steadlib.limits import EC2_TICK_S
from supervisor.base import clock
from supervisor.features.clouds.aws.join.core.instances import (
    FACT,
    MemberInstance,
    decode_record,
    find_terminated,
    is_designated_checker,
    is_designated_poller,
)
from supervisor.features.clouds.aws.join.core.polling import compute_poll_interval_s
from supervisor.gossip.discovery.source import BACKOFF, ErrorReporter, LogCallback, truncate
from supervisor.gossip.engine.core.record_exchange import has_left
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.gossip.record_types import departed_key
from supervisor.model.cloud import RingOfInstances
from supervisor.model.groups.fact_view import read_host_fact

FILTER_MAX: Final = 200  # AWS's limit on the number of values in one filter.
# EC2 shuts an instance down before it terminates it. A reboot is over after this time.
REBOOT_S: Final = 120.0


class InstanceTracker:
    """A tracker of the members' EC2 instances. `facts` holds the records to publish."""

    def __init__(self, ring: RingOfInstances, aws: Aws, log: LogCallback) -> None:
        self.facts: dict[str, bytes] = {}
        self._ring = ring
        self._aws = aws
        self._error_reporter = ErrorReporter(log, "AWS is responding again", BACKOFF)
        self._own_record: MemberInstance | None = None
        self._working_sources: set[str] = set()
        self._last_check_succeeded = True
        # The number of failed attempts to read the instance's identity from the metadata service.
        self._identity_failures = 0
        self._check_count = 0  # The number of checks since another member became unreachable.
        self._checked_at = float("-inf")
        self._checked_members: frozenset[MemberId] = frozenset()

    # Methods called by the discovery sources.

    def alone(self) -> bool:
        """Return whether this host knows no other ring members."""
        return not self._ring.list_peers()

    def should_poll(self, source: str) -> bool:
        """Return whether this member should poll the source on behalf of the ring.

        A member that does not know its own instance always polls for itself.
        """
        live_members = self._get_live_members()
        this_member = self._ring.members.me.id
        return this_member not in live_members or is_designated_poller(
            this_member, live_members, source
        )

    def record_call(self, source: str, *, works: bool) -> None:
        if works:
            self._working_sources.add(source)
        else:
            self._working_sources.discard(source)

    # The background task that tracks the members' instances.

    async def run(self) -> None:
        while True:
            try:
                await self._publish_changes()
                await self._remove_terminated()
            except Exception as error:  # noqa: BLE001
                # An unexpected response must not stop the supervisor.
                self._error_reporter.update(f"{type(error).__name__}: {truncate(str(error))}")
            await asyncio.sleep(EC2_TICK_S)

    async def _publish_changes(self) -> None:
        """Publish this member's instance record if it has changed."""
        try:
            identity = await self._aws.metadata.identity()
        except SteadError:
            # This host is not on EC2 or has only just booted. A source that needs the instance ID
            # reports the error itself.
            await asyncio.sleep(compute_poll_interval_s(self._identity_failures))
            self._identity_failures += 1
            return
        record = MemberInstance(
            instance=identity.instance,
            region=identity.region,
            account=identity.account,
            working_sources=tuple(sorted(self._working_sources)),
            last_check_succeeded=self._last_check_succeeded,
        )
        if record != self._own_record:
            self.facts = {FACT: record.write()}
            self._own_record = record
            self._ring.publish()

    async def _remove_terminated(self) -> None:
        """Ask AWS about unreachable members, and remove those whose instance was terminated."""
        unreachable = self._list_unreachable()
        previously_checked = self._checked_members
        # A member that has shut down is not urgent, so it waits for the next regular check.
        stopped = {member.id for member in self._ring.members if self._has_stayed_off(member)}
        self._checked_members = frozenset(member for member, _, _ in unreachable) - stopped
        if not unreachable or self._own_record is None:
            return
        # In a locked ring, no member relies on another member's check.
        if not self._ring.records.is_locked and not is_designated_checker(
            self._ring.members.me.id, self._get_live_members()
        ):
            return
        # Check at once if another member has become unreachable. Otherwise, back off.
        if self._checked_members - previously_checked:
            self._check_count = 0
        elif clock.now() - self._checked_at < compute_poll_interval_s(self._check_count):
            return
        self._check_count += 1
        self._checked_at = clock.now()
        try:
            states = await self._fetch_states(
                [self._own_record, *(instance for _, instance, _ in unreachable)]
            )
            self._last_check_succeeded = True
            self._error_reporter.update("")
            terminated = find_terminated(unreachable, states, self._own_record.instance)
            for member, reason in terminated.items():
                # Check again, because the member may have recovered during the API call.
                if member in {member_id for member_id, _, _ in self._list_unreachable()}:
                    await self._ring.remove_terminated(member, reason)
        except SteadError as error:
            self._last_check_succeeded = False  # Let another member take over the checks.
            self._error_reporter.update(with_next(error))

    async def _fetch_states(self, instances: Iterable[MemberInstance]) -> dict[str, str]:
        """Fetch the states of the instances, omitting any that AWS does not list."""
        by_region = defaultdict[str, list[str]](list)
        for record in instances:
            by_region[record.region].append(record.instance)
        states: dict[str, str] = {}
        for region, instance_ids in by_region.items():
            for start in range(0, len(instance_ids), FILTER_MAX):
                filters = [
                    {"Name": "instance-id", "Values": instance_ids[start : start + FILTER_MAX]}
                ]
                descriptions = await self._aws.list_instances(filters, at=CallTarget(region=region))
                states |= {
                    instance["InstanceId"]: instance["State"]["Name"] for instance in descriptions
                }
        return states

    def _list_unreachable(self) -> list[tuple[MemberId, MemberInstance, float]]:
        """Return (ID, instance, seconds unreachable) for this account's unreachable members."""
        members = self._ring.members
        unreachable = [
            *members.dead,
            *filter(self._has_stayed_off, members),
            *(member for member in members.live_peers if member.health is MemberHealth.SUSPECT),
        ]
        pairs = ((member, self._get_member_instance(member.id)) for member in unreachable)
        account = self._own_record.account if self._own_record is not None else ""
        return [
            (member.id, instance, clock.now() - member.health_changed_at)
            for member, instance in pairs
            if instance is not None and instance.account == account
        ]

    def _has_stayed_off(self, member: RingMember) -> bool:
        delay_s = REBOOT_S + self._ring.members.own_index  # The members ask a second apart.
        return (
            member.health is MemberHealth.DEPARTED
            and clock.now() - member.health_changed_at >= delay_s
            and not has_left(self._ring.records.get(departed_key(member.id)), member.generation)
        )

    def _get_live_members(self) -> dict[MemberId, MemberInstance]:
        instances = {
            member.id: self._get_member_instance(member.id)
            for member in self._ring.members.list_live_members()
            if member.health is MemberHealth.ALIVE
        }
        return {member: instance for member, instance in instances.items() if instance is not None}

    def _get_member_instance(self, member: MemberId) -> MemberInstance | None:
        record = read_host_fact(self._ring.records, member, FACT)
        if record is None or record.body is None:
            return None
        return decode_record(record.body)
