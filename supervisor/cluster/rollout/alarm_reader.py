"""Poll the cloud alarms that guard a rollout and publish their state to the ring.

One member reads all of a group's alarms in a single call, and only while a rollout with alarms is
moving forward. This is the member that also polls the depot, or the next member if that one's
version does not support alarms. A failed read is published as an error and retried.

core/alarms.py decides how alarms affect the rollout.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from steadlib.clouds.registry import Feature, find_cloud
from steadlib.errors import SteadError, with_next
from steadlib.limits import ROLLOUT_ALARMS_MAX
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.cluster.rollout.core.alarms import FACT, Alarm, AlarmState, RolloutAlarmReading
from supervisor.cluster.rollout.core.document import Mode, Rollout
from supervisor.cluster.rollout.observed import ObservedRollouts
from supervisor.model.cloud import AlarmFound, Clouds
from supervisor.model.spec.spec import ServiceGroup
from supervisor.service.error_isolation import LoopErrorBoundary

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

# The polling interval. CloudWatch evaluates most alarms once a minute.
ALARM_POLL_S: Final = 30.0
CHECK_INTERVAL_S = 1.0
CLOUDWATCH: Final = "cloudwatch"


class AlarmReader(HostPart):
    """The background task that reads the alarms for this host's groups."""

    name = "alarms"

    def __init__(self, host: HostPort, observed: ObservedRollouts) -> None:
        self._host = host
        self._observed = observed
        self._readings: dict[ServiceGroup, RolloutAlarmReading] = {}
        self._next_read_at: dict[ServiceGroup, float] = {}
        self._error_boundary = LoopErrorBoundary(host, "reading alarms")

    def facts(self) -> dict[str, bytes]:
        """Return this member's alarm readings as ring facts."""
        return {f"{FACT}{group}": reading.body() for group, reading in self._readings.items()}

    async def run(self) -> None:
        """Poll the alarms of active rollouts until cancelled."""
        ring_changes = ChangeWatch(self._host.sync.services_notified)
        has_alarms = False
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            with self._error_boundary.guard("alarms"):
                if ring_changes.consume_if_due():
                    has_alarms = bool(self._rollouts_with_alarms())
                if has_alarms or self._readings:
                    await self._read_alarms()
            if not has_alarms and not self._readings:
                await ring_changes.wait_until_due()

    async def _read_alarms(self) -> None:
        """Read the alarms that are due, and withdraw the readings that are no longer needed."""
        rollouts = {assigned.group: assigned for assigned in self._assigned_rollouts()}
        if finished := self._readings.keys() - rollouts.keys():
            for group in finished:
                del self._readings[group]
            self._host.sync.publish()
        self._next_read_at = {group: self._next_read_at.get(group, 0.0) for group in rollouts}
        for group, rollout in rollouts.items():
            previous = self._readings.get(group)
            has_reading = previous is not None and previous.rollout_id == rollout.id
            if has_reading and clock.now() < self._next_read_at[group]:
                continue
            reading = await self._take_reading(rollout)
            period_s = min(ALARM_POLL_S, self._host.settings.update_period_s)
            jitter = 0.9 + self._host.random_source.random() / 5  # From 0.9 to 1.1.
            self._next_read_at[group] = clock.now() + period_s * jitter
            if not reading.has_same_content(previous):
                self._readings[group] = reading
                self._host.sync.publish()
                self._host.rollout_wakeup.set()

    def _assigned_rollouts(self) -> list[Rollout]:
        """Return the rollouts whose alarms this host is responsible for reading."""
        return [
            rollout
            for rollout in self._rollouts_with_alarms()
            if self._is_reader(rollout)
            and self._observed.get_active_target(rollout.group) is not None
        ]

    def _rollouts_with_alarms(self) -> list[Rollout]:
        """Return the rollouts of this host's groups that an alarm can stop."""
        rollouts = (
            self._observed.get_rollout(service.spec.service_group)
            for service in self._host.services.values()
        )
        return [
            rollout
            for rollout in rollouts
            if rollout is not None
            and rollout.policy.alarms
            and rollout.open
            and rollout.mode is Mode.FORWARD
        ]

    def _is_reader(self, rollout: Rollout) -> bool:
        """Return whether this host is the member that reads the rollout's alarms."""
        host = self._host
        members = host.census.reachable_members(rollout.group)
        reader_id = self._observed.polling_member(members)
        if not reader_id and members:
            reader_id = members[0].sys.member_id
        return reader_id == host.sys.member_id

    async def _take_reading(self, rollout: Rollout) -> RolloutAlarmReading:
        names = rollout.policy.alarms[:ROLLOUT_ALARMS_MAX]
        try:
            results = await fetch_alarms(self._host.clouds, names)
        except (SteadError, OSError) as error:
            return RolloutAlarmReading(
                rollout_id=rollout.id, read_at=clock.wall(), read_error=with_next(error)
            )
        missing = AlarmFound(state=AlarmState.MISSING)
        alarms = []
        for name in names:
            result = results.get(name, missing)
            alarms.append(Alarm(name, AlarmState(result.state), result.since, result.reason))
        return RolloutAlarmReading(
            rollout_id=rollout.id, read_at=clock.wall(), alarms=tuple(alarms)
        )


async def fetch_alarms(clouds: Clouds, names: Sequence[str]) -> dict[str, AlarmFound]:
    """Fetch the named alarms, omitting those that do not exist.

    A name without a provider prefix refers to a CloudWatch alarm.
    """
    by_provider: defaultdict[str, list[str]] = defaultdict(list)
    for name in names:
        prefix = name.partition(":")[0]
        provider = prefix if find_cloud(Feature.ALARMS, prefix) else CLOUDWATCH
        by_provider[provider].append(name)
    alarms: dict[str, AlarmFound] = {}
    for provider, provider_alarms in by_provider.items():
        cloud = clouds.get_provider(Feature.ALARMS, provider)
        alarms |= await cloud.alarms.read(provider_alarms)
    return alarms
