"""The AWS implementation of the supervisor's cloud interface.

The AWS client is loaded lazily, on the first API call.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cached_property

from steadlib.clouds.aws.client import Aws
from steadlib.clouds.aws.secrets import read_secret
from supervisor.cluster.census_sync import CensusSync
from supervisor.features.clouds.aws.balancers.entries import AwsBalancers
from supervisor.features.clouds.aws.checks import read_facts
from supervisor.features.clouds.aws.cloudwatch import AwsAlarms, CloudWatchLogs
from supervisor.features.clouds.aws.event_bridge import EventBridge
from supervisor.features.clouds.aws.identity import AwsIdentity
from supervisor.features.clouds.aws.instances import AwsInstances
from supervisor.features.clouds.aws.join.discovery import AwsDiscovery
from supervisor.features.clouds.aws.scaling.auto_scaling import AutoScaling
from supervisor.features.clouds.aws.service_role import assume_role
from supervisor.features.clouds.aws.stored_object import S3Object
from supervisor.features.clouds.aws.txt_records import Route53TxtRecords
from supervisor.features.notifications.targets import Send
from supervisor.model.aws_role import RoleSession
from supervisor.service.host import HostResources


class AwsSecrets:
    def __init__(self, aws: Aws) -> None:
        self._aws = aws

    async def read(self, source: str, name: str) -> bytes:
        return await read_secret(self._aws, source, name)


class AwsCloud:
    """The entry point to all AWS features of the supervisor, which share one client."""

    def __init__(self, aws: Aws) -> None:
        self.aws = aws

    @property
    def api_call_counts(self) -> Mapping[str, int]:
        """The number of API calls made so far, by IAM permission."""
        return self.aws.call_counts

    @cached_property
    def balancers(self) -> AwsBalancers:
        return AwsBalancers(self.aws)

    @cached_property
    def instances(self) -> AwsInstances:
        return AwsInstances(self.aws)

    @cached_property
    def alarms(self) -> AwsAlarms:
        return AwsAlarms(self.aws)

    @cached_property
    def discovery(self) -> AwsDiscovery:
        return AwsDiscovery(self.aws)

    @cached_property
    def identity(self) -> AwsIdentity:
        return AwsIdentity(self.aws)

    @cached_property
    def secrets(self) -> AwsSecrets:
        return AwsSecrets(self.aws)

    def lifecycle(
        self,
        host: HostResources,
        sync: CensusSync,
        stop: Callable[[str], None],
    ) -> AutoScaling:
        """Return the handler for this instance's Auto Scaling and Spot events."""
        return AutoScaling(self.aws, host, sync, stop)

    def log_sink(self, destination: str) -> CloudWatchLogs:
        """Return a writer for the CloudWatch log group named `destination`."""
        return CloudWatchLogs(self.aws, destination)

    def stored_object(self, url: str) -> S3Object:
        return S3Object(self.aws, url)

    def txt_records(self, zone: str) -> Route53TxtRecords:
        return Route53TxtRecords(self.aws, zone)

    def event_sender(self, destination: str, ring: str) -> Send:
        """Return a function that sends events to the EventBridge bus named `destination`."""
        return EventBridge(self.aws, bus=destination, ring=ring).send

    async def assume_role(self, role: str, session_name: str) -> RoleSession:
        return await assume_role(self.aws, role, session_name)

    async def read_check_values(self, kind: str, subject: str) -> Mapping[str, object]:
        """Return the attributes of a resource, such as an S3 bucket, for a package check."""
        return await read_facts(self.aws, kind, subject)

    async def close(self) -> None:
        await self.aws.close()


def open_cloud(environ: Mapping[str, str]) -> AwsCloud:
    return AwsCloud(Aws(environ))
