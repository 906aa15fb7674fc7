"""Sample data for load balancer tests: four host IDs (A to D) and the target group `WEB`."""

from __future__ import annotations

from supervisor.features.target_watch.core.stale_targets import HostTargets

A, B, C, D = (bytes([number]) * 16 for number in range(1, 5))
WEB = "aws-target-group:web"


def make_host_targets(*targets, instance="i-0", balancer=WEB):
    """Build the record in which a host publishes the load balancer targets it has registered."""
    return HostTargets(
        instance=instance,
        account="1",
        region="eu-west-1",
        targets=tuple((balancer, target) for target in targets),
    )
