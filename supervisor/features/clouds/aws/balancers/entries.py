"""Select the implementation for each kind of AWS load balancer."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from steadlib.clouds.aws.client import Aws
from supervisor.features.clouds.aws.balancers.cloud_map import CloudMapEntry
from supervisor.features.clouds.aws.balancers.dns_record import DnsRecordEntry
from supervisor.features.clouds.aws.balancers.target_groups import TargetGroupEntry, TargetGroups
from supervisor.model.cloud import BalancerEntry, TargetStore
from supervisor.model.lifecycle.registration import TargetReading
from supervisor.model.spec.load_balancer import LoadBalancer


class AwsBalancers:
    """The AWS load balancers used by this host's services."""

    def __init__(self, aws: Aws) -> None:
        self._aws = aws
        self._groups = TargetGroups(aws)

    def get_entry(
        self, balancer: LoadBalancer, *, port: Callable[[], int], service: str, memory: TargetStore
    ) -> BalancerEntry:
        """Return the object that registers a service with a load balancer and drains it again.

        `port` returns the service's current port, and `memory` persists the registered target.
        """
        match balancer.kind:
            case "aws-route53":
                return DnsRecordEntry(self._aws, balancer, memory)
            case "aws-cloud-map":
                return CloudMapEntry(self._aws, balancer, port, service, memory)
            case _:
                return TargetGroupEntry(self._groups, balancer, port, memory)

    async def read_all(self, balancer: LoadBalancer) -> Mapping[str, TargetReading]:
        """Return the health of every target in a target group, keyed by `ID:PORT`."""
        return await self._groups.read_all_health(balancer)

    def clear_cached_readings(self) -> None:
        self._groups.clear_cached_readings()
