"""A peer source that polls EC2 for the instances that match a selector.

Each combination of region and account is a separate source, so that a failure in one does not delay
the others. While API calls fail, a source keeps the addresses that it found last.

This host's instance ID comes from the metadata service. A host outside EC2 can also join, provided
that its AWS configuration specifies a region.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection
from contextlib import suppress
from random import Random
from typing import Final

from steadlib.clouds.aws.client import Aws, CallTarget
from steadlib.errors import NotFoundError, SteadError, with_next
from steadlib.limits import EC2_TICK_S
from supervisor.features.clouds.aws.join.core.candidates import choose_candidates
from supervisor.features.clouds.aws.join.core.polling import compute_poll_interval_s
from supervisor.features.clouds.aws.join.core.selector import GROUP_TAG, Selector, parse_selector
from supervisor.gossip.discovery.source import (
    BACKOFF,
    Candidate,
    ErrorReporter,
    LogCallback,
    list_accepted,
)
from supervisor.gossip.messages import Address
from supervisor.model.cloud import DiscoveryRing

SCALING_IDS_MAX: Final = 50  # AWS's limit on the IDs in one DescribeAutoScalingInstances call.
# The prefixes of the lifecycle states of an instance that is launching or in a warm pool.
NOT_IN_SERVICE: Final = ("Pending", "Warmed:")


class Ec2Source:
    """A source of peer addresses for one region and account.

    `call_target` is the region and IAM role for the API calls. `coordinator` decides whether this
    host polls on behalf of the ring, and `random_source` adds jitter to the polling interval. The
    `error_reporter` attribute holds the current error.
    """

    def __init__(
        self,
        name: str,
        selector: Selector,
        call_target: CallTarget,
        log: LogCallback,
        aws: Aws,
        *,
        coordinator: DiscoveryRing,
        random_source: Random,
    ) -> None:
        self.name = name
        self.error_reporter = ErrorReporter(log, "AWS is responding again", BACKOFF)
        self.candidates: tuple[Candidate, ...] = ()
        self._selector = selector
        self._call_target = call_target
        self._aws = aws
        self._coordinator = coordinator
        self._random = random_source
        self._scaling_group = ""  # The name of this instance's Auto Scaling group.

    async def addresses(self) -> AsyncIterator[frozenset[Address]]:
        """Yield the addresses of the accepted instances after each polling interval."""
        now = asyncio.get_running_loop().time
        tries = 0
        succeeded = False
        polled_at = float("-inf")
        jitter = 1.0
        while True:
            # Once this host is in a ring, it polls rarely, and only if it is the designated poller.
            has_joined = succeeded and not self._coordinator.alone()
            if now() - polled_at >= jitter * compute_poll_interval_s(tries, settled=has_joined):
                if not has_joined or self._coordinator.should_poll(self.name):
                    succeeded = await self.query_once()
                tries = 0 if has_joined else tries + 1
                polled_at = now()
                jitter = self._random.uniform(0.8, 1.2)
                yield list_accepted(self.candidates)
            await asyncio.sleep(EC2_TICK_S)

    async def query_once(self) -> bool:
        """Poll EC2 once, update the candidates, and return whether the call succeeded."""
        try:
            own_id = await self._get_own_instance_id()
            if self._selector.own_group and not self._scaling_group:
                self._scaling_group = await self._fetch_own_group(own_id)
            instances = await self._aws.list_instances(
                self._selector.build_filters(self._scaling_group), at=self._call_target
            )
        except SteadError as error:
            self.error_reporter.update(with_next(error))
            self._coordinator.record_call(self.name, works=False)
            return False
        self.error_reporter.update("")
        self._coordinator.record_call(self.name, works=True)
        self.candidates = choose_candidates(instances, self._selector, own_id)
        return True

    async def find_not_in_service(self, addresses: Collection[Address]) -> set[Address]:
        """Return the addresses of the instances that Auto Scaling has not put in service.

        Instances outside an Auto Scaling group are omitted, as are those whose lookup fails.
        """
        address_by_id = {
            candidate.name.partition(" ")[0]: candidate.address
            for candidate in self.candidates
            if candidate.accepted and candidate.address and candidate.address in addresses
        }
        ids = list(address_by_id)
        not_in_service: set[Address] = set()
        with suppress(SteadError):
            for start in range(0, len(ids), SCALING_IDS_MAX):
                response = await self._aws.call(
                    "autoscaling",
                    "DescribeAutoScalingInstances",
                    InstanceIds=ids[start : start + SCALING_IDS_MAX],
                    at=self._call_target,
                )
                states = {
                    instance["InstanceId"]: instance["LifecycleState"]
                    for instance in response["AutoScalingInstances"]
                }
                not_in_service.update(
                    address
                    for instance_id, address in address_by_id.items()
                    if states.get(instance_id, "").startswith(NOT_IN_SERVICE)
                )
        return not_in_service

    async def _get_own_instance_id(self) -> str:
        """Return this host's instance ID.

        If the host is not on EC2 or the metadata service does not respond, return an empty string.
        The error propagates only if the selector needs this instance's Auto Scaling group.
        """
        if self._selector.own_group:
            return (await self._aws.metadata.identity()).instance
        with suppress(SteadError):
            return (await self._aws.metadata.identity()).instance
        return ""

    async def _fetch_own_group(self, own_id: str) -> str:
        """Return the name of this instance's Auto Scaling group.

        The name is read from the instance's tags, which requires no additional IAM permission.
        """
        instances = await self._aws.list_instances([{"Name": "instance-id", "Values": [own_id]}])
        if not instances:
            raise NotFoundError(f"instance {own_id}", "is not listed by AWS yet; retrying")
        names = [
            str(tag["Value"])
            for instance in instances
            for tag in instance.get("Tags", ())
            if tag["Key"] == GROUP_TAG
        ]
        if not names:
            raise NotFoundError(
                f"Auto Scaling group of {own_id}",
                "this instance is not in an Auto Scaling group",
                next="use --join ec2:asg:NAME or --join ec2:tag:KEY=VALUE",
            )
        return names[0]


def create_ec2_sources(
    text: str, log: LogCallback, aws: Aws, *, coordinator: DiscoveryRing, random_source: Random
) -> list[Ec2Source]:
    """Create a source for each region and account in `--join ec2:TEXT`.

    Raise UsageError if the selector is invalid.
    """
    selector = parse_selector(text)
    sources = []
    for role in selector.roles:
        for region in selector.regions:
            # Name the region and the role only if they distinguish the sources.
            qualifier_parts = []
            if len(selector.regions) > 1:
                qualifier_parts.append(region)
            if len(selector.roles) > 1:
                qualifier_parts.append(role)
            qualifiers = " ".join(qualifier_parts)
            call_target = CallTarget(
                region=region, role=role, external_id=selector.external_id if role else ""
            )
            label = f" ({qualifiers})" if qualifiers else ""
            sources.append(
                Ec2Source(
                    f"--join ec2:{text}{label}",
                    selector,
                    call_target,
                    _prefix_messages(log, label),
                    aws,
                    coordinator=coordinator,
                    random_source=random_source,
                )
            )
    return sources


def _prefix_messages(log: LogCallback, label: str) -> LogCallback:
    return lambda message: log(f"{label.strip()} {message}".strip())
