"""Create the peer sources and the instance tracker that `--join ec2:…` uses."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random

from steadlib.clouds.aws.client import Aws
from supervisor.features.clouds.aws.join.member_instances import InstanceTracker
from supervisor.features.clouds.aws.join.source import Ec2Source, create_ec2_sources
from supervisor.gossip.discovery.source import LogCallback
from supervisor.model.cloud import DiscoveryRing, RingOfInstances


class AwsDiscovery:
    def __init__(self, aws: Aws) -> None:
        self._aws = aws

    def create_sources(
        self, text: str, say: LogCallback, *, company: DiscoveryRing, chance: Random
    ) -> list[Ec2Source]:
        """Return the peer sources for `--join ec2:TEXT`.

        `company` decides which ring member polls AWS, and `chance` adds jitter to the polling.
        """
        return create_ec2_sources(text, say, self._aws, coordinator=company, random_source=chance)

    def create_instance_monitor(
        self, ring: RingOfInstances, say: Callable[[str, str], None]
    ) -> InstanceTracker:
        """Return the tracker that removes members whose instance was terminated."""
        return InstanceTracker(ring, self._aws, partial(say, "EC2 instances"))
