"""Read CloudWatch alarms and write to CloudWatch Logs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, TypedDict

from steadlib.clouds.aws.client import Aws
from steadlib.errors import NotFoundError, SteadError
from supervisor.features.log_forwarding.log_events import describe_rejected_events
from supervisor.model.cloud import AlarmFound


class AwsAlarms:
    def __init__(self, aws: Aws) -> None:
        self._aws = aws

    async def read(self, names: Sequence[str]) -> dict[str, AlarmFound]:
        """Fetch the states of the named alarms with a single API call."""
        response = await self._aws.call(
            "cloudwatch",
            "DescribeAlarms",
            AlarmNames=list(names),
            AlarmTypes=["MetricAlarm", "CompositeAlarm"],
        )
        return {
            alarm["AlarmName"]: _parse_alarm(alarm)
            for alarm in (*response.get("MetricAlarms", ()), *response.get("CompositeAlarms", ()))
        }


def _parse_alarm(description: Mapping[str, Any]) -> AlarmFound:
    changed_at = description.get("StateTransitionedTimestamp")
    if not changed_at:
        changed_at = description.get("StateUpdatedTimestamp")
    return AlarmFound(
        state=description["StateValue"],
        since=changed_at.timestamp() if changed_at is not None else 0.0,
        reason=description.get("StateReason", ""),
    )


class LogStream(TypedDict):
    logGroupName: str
    logStreamName: str


class CloudWatchLogs:
    """A writer for one CloudWatch log group.

    Missing log streams are created automatically. The log group is not, because its owner must
    choose the retention period.
    """

    def __init__(self, aws: Aws, log_group: str) -> None:
        self._aws, self._log_group = aws, log_group

    async def send(self, stream: str, events: Sequence[Mapping[str, object]]) -> str:
        """Write events to a log stream, and describe any events that AWS has rejected."""
        log_stream: LogStream = {"logGroupName": self._log_group, "logStreamName": stream}
        try:
            response = await self._aws.call("logs", "PutLogEvents", **log_stream, logEvents=events)
        except NotFoundError:
            await self._create_stream(log_stream)
            response = await self._aws.call("logs", "PutLogEvents", **log_stream, logEvents=events)
        return describe_rejected_events(response, len(events))

    async def _create_stream(self, log_stream: LogStream) -> None:
        try:
            await self._aws.call("logs", "CreateLogStream", **log_stream)
        except NotFoundError:
            cause = "does not exist in this host's region"
            raise NotFoundError(
                f"log group {self._log_group}",
                cause,
                next=f"aws logs create-log-group --log-group-name {self._log_group}",
            ) from None
        except SteadError as error:
            if error.data.get("code") != "ResourceAlreadyExistsException":
                raise
