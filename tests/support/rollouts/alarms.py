"""A fake host for testing `AlarmReader`, which polls CloudWatch alarms during a rollout."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from random import Random
from types import SimpleNamespace
from typing import Any

from supervisor.base.condition import ChangeCondition
from supervisor.cluster.rollout.alarm_reader import AlarmReader
from supervisor.cluster.rollout.core.alarms import RolloutAlarmReading
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.features.clouds.aws.cloud import AwsCloud
from supervisor.model.cloud import Clouds
from tests.support.rollouts.decision_inputs import IDS, NEW, ROLLOUT

GROUP = ROLLOUT.group
WITH_ALARMS = replace(ROLLOUT, policy=replace(ROLLOUT.policy, alarms=("errors", "gone")))
ALARM_RESPONSE = {
    "MetricAlarms": [
        {
            "AlarmName": "errors",
            "StateValue": "ALARM",
            "StateUpdatedTimestamp": datetime.fromtimestamp(50, UTC),
        }
    ]
}


class FakeAlarmHost:
    """A host in a two-member group, with a fake CloudWatch API.

    `reader` is the ID of the member that should poll, and `me` is this host's ID.
    """

    def __init__(self, reader: bytes = IDS[0], me: bytes = IDS[0]) -> None:
        self.rollout: Rollout | None = WITH_ALARMS
        self.calls = 0
        self.get_response: Callable[[], dict[str, Any]] = lambda: ALARM_RESPONSE
        members = [
            SimpleNamespace(sys=SimpleNamespace(member_id=member_id.hex()))
            for member_id in (reader, IDS[1])
        ]
        connection: Any = SimpleNamespace(call=self.call)
        host: Any = SimpleNamespace(
            services={"web": SimpleNamespace(spec=SimpleNamespace(service_group=GROUP))},
            census=SimpleNamespace(reachable_members=lambda _: members),
            settings=SimpleNamespace(update_period_s=60.0),
            sys=SimpleNamespace(member_id=me.hex()),
            sync=SimpleNamespace(publish=lambda: None, services_notified=ChangeCondition()),
            rollout_wakeup=asyncio.Event(),
            random_source=Random(1),
            clouds=Clouds({}, {"aws": AwsCloud(connection)}),
        )
        rollouts: Any = SimpleNamespace(
            get_rollout=lambda _: self.rollout,
            get_active_target=lambda _: NEW,
            polling_member=lambda candidates: candidates[0].sys.member_id,
        )
        self.reader = AlarmReader(host, rollouts)

    async def call(self, *_: str, **__: object) -> dict[str, Any]:
        self.calls += 1
        return self.get_response()

    def poll(self) -> RolloutAlarmReading | None:
        """Run one polling cycle, and return the published alarm reading, if any."""
        asyncio.run(self.reader._read_alarms())
        body = self.reader.facts().get(f"alarms/{GROUP}")
        return RolloutAlarmReading.parse(body) if body is not None else None
