"""Identify this EC2 instance, and check whether other instances have shut down."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from steadlib.clouds.aws.client import Aws, CallTarget
from steadlib.clouds.aws.metadata import InstanceIdentity
from supervisor.model.cloud import CloudInstance

# The states in which an instance no longer serves requests.
SHUT_DOWN_STATES: Final = frozenset({"shutting-down", "terminated", "stopping", "stopped"})


class AwsInstances:
    def __init__(self, aws: Aws) -> None:
        self._aws = aws

    @property
    def cached_local_instance(self) -> CloudInstance | None:
        """The local instance, or None if it has not been read from the metadata service yet."""
        identity = self._aws.metadata.cached_identity
        return None if identity is None else _to_cloud_instance(identity)

    async def fetch_local_instance(self) -> CloudInstance:
        """Return this host's instance, reading it from the metadata service if necessary."""
        return _to_cloud_instance(await self._aws.metadata.identity())

    async def is_terminated(self, instance: CloudInstance) -> bool:
        """Return whether an instance has been stopped or terminated.

        Return False for an instance in another account, because its state cannot be determined.
        """
        this_instance = await self.fetch_local_instance()
        if instance.account != this_instance.account:
            return False
        filters = [
            {"Name": "instance-id", "Values": [instance.instance_id, this_instance.instance_id]}
        ]
        response = await self._aws.call(
            "ec2", "DescribeInstances", at=CallTarget(region=instance.region), Filters=filters
        )
        states = {
            description["InstanceId"]: description["State"]["Name"]
            for reservation in response.get("Reservations", ())
            for description in reservation["Instances"]
        }
        return is_shut_down(instance.instance_id, this_instance.instance_id, states)


def _to_cloud_instance(identity: InstanceIdentity) -> CloudInstance:
    return CloudInstance(
        instance_id=identity.instance, account=identity.account, region=identity.region
    )


def is_shut_down(instance: str, own_id: str, states: Mapping[str, str]) -> bool:
    """Return whether the reported states show that an instance has shut down.

    AWS stops listing a terminated instance after an hour, so a missing instance counts as
    terminated. However, if this host's instance (`own_id`) is missing as well, the query went to
    another account or region and proves nothing.
    """
    state = states.get(instance)
    if state is None:
        return own_id in states
    return state in SHUT_DOWN_STATES
