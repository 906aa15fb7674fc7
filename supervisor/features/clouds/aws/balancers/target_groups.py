"""Register services in the target groups of Application and Network Load Balancers.

A single API call fetches the health of all of this host's targets in a group, and concurrent
callers share its result.

A target is an instance ID or a private IP address, depending on the group's target type. Each
registered target is recorded, because the service's port may have changed by the time it is
deregistered.

The lookup of a group by name is cached. A group that is deleted and recreated gets a new ARN, so it
is then looked up again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from msgspec import Struct, field

from steadlib.clouds.aws.client import Aws, CallTarget
from steadlib.errors import NotFoundError
from supervisor.base import clock
from supervisor.features.clouds.aws.balancers.own_address import get_host_address
from supervisor.features.clouds.aws.balancers.target_health import (
    Target,
    TargetGroup,
    get_arn_region,
    normalize_target_id,
    parse_group,
    parse_health_response,
)
from supervisor.model.cloud import TargetStore
from supervisor.model.lifecycle.registration import TargetReading, TargetState
from supervisor.model.spec.load_balancer import LoadBalancer


class _CachedGroup(Struct):
    """A cached target group, with this host's targets and their last reported health."""

    group: TargetGroup
    targets: set[Target] = field(default_factory=set)
    fetched_at: float = float("-inf")
    health: dict[tuple[str, int], TargetReading] = field(default_factory=dict)
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class TargetGroups:
    """The target groups of this host's services.

    In all methods, `name` is a group's name or ARN, and `call_target` is the region and IAM role to
    use.
    """

    def __init__(self, aws: Aws) -> None:
        self._aws = aws
        self._cache: dict[tuple[str, CallTarget], _CachedGroup] = {}

    async def get_group(self, name: str, call_target: CallTarget) -> TargetGroup:
        """Return the target group with this name or ARN, or raise NotFoundError."""
        return (await self._find(name, call_target)).group

    async def _find(self, name: str, call_target: CallTarget) -> _CachedGroup:
        if (name, call_target) not in self._cache:
            selector = {"TargetGroupArns": [name]} if name.startswith("arn:") else {"Names": [name]}
            with self._translate_missing_group(name, call_target):
                response = await self._aws.call(
                    "elbv2", "DescribeTargetGroups", at=call_target, **selector
                )
            descriptions = response.get("TargetGroups", [])
            if not descriptions:
                raise _build_not_found_error(name)
            self._cache.setdefault((name, call_target), _CachedGroup(parse_group(descriptions[0])))
        return self._cache[name, call_target]

    async def get_target_id(self, group: TargetGroup) -> str:
        """Return this host's instance ID or IP address, depending on the group's target type."""
        if group.by_instance:
            return (await self._aws.metadata.identity()).instance
        return await get_host_address(self._aws, ipv6=group.ipv6)

    async def read_health(
        self, name: str, call_target: CallTarget, target: Target, *, max_age_s: float
    ) -> TargetReading:
        """Return a target's health, from the cache if that is at most `max_age_s` seconds old."""
        cached = await self._find(name, call_target)
        now = clock.now()
        is_tracked = target in cached.targets
        cached.targets.add(target)
        async with cached.lock:
            is_stale = cached.fetched_at < now - max_age_s
            if not is_tracked or is_stale or (target.id, target.port) not in cached.health:
                fetched_at = clock.now()
                descriptions = [tracked.to_description() for tracked in sorted(cached.targets)]
                with self._translate_missing_group(name, call_target):
                    response = await self._aws.call(
                        "elbv2",
                        "DescribeTargetHealth",
                        at=call_target,
                        TargetGroupArn=cached.group.arn,
                        Targets=descriptions,
                    )
                cached.health = parse_health_response(response)
                cached.fetched_at = fetched_at
        return cached.health.get((target.id, target.port), TargetReading(TargetState.ABSENT))

    async def read_all_health(self, balancer: LoadBalancer) -> dict[str, TargetReading]:
        """Return the health of every target in a group, keyed by `ID:PORT`."""
        call_target = build_call_target(balancer)
        cached = await self._find(balancer.name, call_target)
        with self._translate_missing_group(balancer.name, call_target):
            response = await self._aws.call(
                "elbv2", "DescribeTargetHealth", at=call_target, TargetGroupArn=cached.group.arn
            )
        return {
            str(Target(name, port)): reading
            for (name, port), reading in parse_health_response(response).items()
        }

    def clear_cached_readings(self) -> None:
        """Invalidate the cached health of all targets."""
        for cached in self._cache.values():
            cached.fetched_at = float("-inf")

    async def register(self, name: str, call_target: CallTarget, target: Target) -> None:
        cached = await self._find(name, call_target)
        descriptions = [target.to_description(register=True)]
        with self._translate_missing_group(name, call_target):
            await self._aws.call(
                "elbv2",
                "RegisterTargets",
                at=call_target,
                TargetGroupArn=cached.group.arn,
                Targets=descriptions,
            )
        cached.fetched_at = float("-inf")

    async def deregister(self, name: str, call_target: CallTarget, target: Target) -> None:
        cached = await self._find(name, call_target)
        with self._translate_missing_group(name, call_target):
            await self._aws.call(
                "elbv2",
                "DeregisterTargets",
                at=call_target,
                TargetGroupArn=cached.group.arn,
                Targets=[target.to_description()],
            )
        cached.fetched_at = float("-inf")

    @contextmanager
    def _translate_missing_group(self, name: str, call_target: CallTarget) -> Iterator[None]:
        """On NotFoundError, evict the group from the cache and raise an error that names it."""
        try:
            yield
        except NotFoundError:
            self._cache.pop((name, call_target), None)
            raise _build_not_found_error(name) from None


def build_call_target(balancer: LoadBalancer) -> CallTarget:
    """Return the region and IAM role to use for a load balancer's API calls."""
    return CallTarget(
        region=balancer.option("region") or get_arn_region(balancer.name),
        role=balancer.option("role"),
    )


def _build_not_found_error(name: str) -> NotFoundError:
    return NotFoundError(
        f"target group {name}",
        "does not exist in this account and region",
        next="aws elbv2 describe-target-groups; or add region=REGION",
    )


class TargetGroupEntry:
    """The registration of one service in one target group.

    `port` returns the service's current port, or 0 to use the group's port. `target_store` persists
    the registered target. Create a new object for each registration and each drain.
    """

    def __init__(
        self,
        groups: TargetGroups,
        balancer: LoadBalancer,
        port: Callable[[], int],
        target_store: TargetStore,
    ) -> None:
        self._groups = groups
        self._balancer = balancer
        self._get_port = port
        self._target_store = target_store
        self._call_target = build_call_target(balancer)
        self._target: Target | None = None
        self._is_removed = False

    def __str__(self) -> str:
        # An ARN ends with targetgroup/NAME/ID. A plain name is left unchanged.
        name = self._balancer.name.rpartition("targetgroup/")[2].partition("/")[0]
        return f"{self._target or self._target_store.get() or 'this host'} in target group {name}"

    async def read_target(self, *, age_s: float = 0.0) -> TargetReading:
        """Return the target's health, which may be cached for up to `age_s` seconds."""
        # After a removal, keep watching the removed target even if the service's port changes.
        if self._target is None or not self._is_removed:
            self._target = await self._build_desired_target()
        reading = await self._groups.read_health(
            self._balancer.name, self._call_target, self._target, max_age_s=age_s
        )
        if (
            not self._is_removed
            and reading.state is not TargetState.ABSENT
            and not self._target_store.get()
        ):
            # Record a target that is registered already, so that it can be removed later.
            self._target_store.set(str(self._target))
        return reading

    async def add(self) -> None:
        target = self._target or await self._build_desired_target()
        previous = self._target_store.get()
        if previous and previous != str(target):  # The service's port has changed.
            await self._groups.deregister(
                self._balancer.name, self._call_target, Target.parse(previous)
            )
        # Record the target before registering it, because an unrecorded target could not be removed
        # later.
        self._target_store.set(str(target))
        await self._groups.register(self._balancer.name, self._call_target, target)

    async def remove(self) -> None:
        if recorded := self._target_store.get():
            self._target = Target.parse(recorded)
        else:
            self._target = await self._build_desired_target()
        self._is_removed = True
        await self._groups.deregister(self._balancer.name, self._call_target, self._target)
        self._target_store.set("")

    async def _build_desired_target(self) -> Target:
        group = await self._groups.get_group(self._balancer.name, self._call_target)
        address = self._balancer.option("address") or await self._groups.get_target_id(group)
        return Target(
            normalize_target_id(address),
            self._get_port() or group.port,
            self._balancer.option("zone"),
        )
