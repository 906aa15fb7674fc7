"""Register a service with a cloud load balancer and drain it before it stops.

This module executes the steps that lifecycle/registration.py chooses. Every type of load balancer
implements the three methods of `BalancerEntry`. A failed call is treated as a result, meaning that
the load balancer was unreachable. Registration reads the target's state first, so a supervisor that
finds its service already registered changes nothing.
"""

from __future__ import annotations

import asyncio
from typing import Final

from steadlib.errors import NotFoundError, SteadError
from steadlib.limits import BALANCER_TIMEOUT_S
from steadlib.recovery import Recovery, classify_error
from supervisor.base import clock
from supervisor.model.cloud import BalancerEntry
from supervisor.model.lifecycle.registration import (
    LoadBalancerResult,
    RegistrationStep,
    TargetReading,
    TargetState,
    get_poll_delay,
    next_deregister_step,
    next_register_step,
)

# The polling interval for a target that receives requests. This amounts to twelve API calls per
# hour for each host and target group.
BALANCER_POLL_S: Final = 300.0
RETRY_DELAY_S: Final = 2.0  # The delay between deregistration attempts.


class Registrar:
    """The registration of one service with one load balancer.

    `entry` is the service's target in the load balancer. `drain_s` is how long a stopping service
    waits for the load balancer to drain it. The methods ignore their argument, which only
    hook-based load balancers need.
    """

    def __init__(self, entry: BalancerEntry, drain_s: float) -> None:
        self._target, self._drain_s = entry, drain_s
        self._requested_at: float | None = None  # When this process last requested registration.
        self._is_in_service = False  # Whether the target receives requests.
        self._waiting_since = clock.now()  # When the wait for the load balancer began.

    async def register(self, _: object = None) -> LoadBalancerResult:
        """Perform the next registration step and return the current status.

        Call this repeatedly. Even a target that already receives requests is checked periodically.
        """
        # For a target that is in service, a cached reading is good enough.
        max_age_s = BALANCER_POLL_S / 2 if self._is_in_service else 0.0
        reading = await self._target.read_target(age_s=max_age_s)
        now = clock.now()
        step = next_register_step(
            reading,
            since_request_s=None if self._requested_at is None else now - self._requested_at,
        )
        self._is_in_service = step is RegistrationStep.DONE
        if self._is_in_service:
            self._requested_at = None
            self._waiting_since = now
            return LoadBalancerResult(
                ok=True, reason=f"{self._target} is {reading}", recheck_s=BALANCER_POLL_S
            )
        if step is RegistrationStep.REGISTER:
            await self._target.add()
            self._requested_at = self._waiting_since = now
            return LoadBalancerResult(
                ok=False,
                reason=f"{self._target} is registered but is not receiving traffic yet",
                recheck_s=get_poll_delay(0.0),
            )
        return LoadBalancerResult(
            ok=False,
            reason=f"{self._target} is {reading}",
            recheck_s=get_poll_delay(now - self._waiting_since),
            is_unhealthy=reading.state is TargetState.UNHEALTHY,
        )

    async def deregister(self, _: object = None) -> LoadBalancerResult:
        """Deregister the service and wait until it is drained or the deadline passes."""
        started_at = clock.now()
        requested_at: float | None = None
        reading: TargetReading | None = None
        while True:
            now = clock.now()
            step = next_deregister_step(
                reading,
                since_request_s=None if requested_at is None else now - requested_at,
                remaining_s=started_at + self._drain_s - now,
            )
            match step:
                case RegistrationStep.DONE:
                    return LoadBalancerResult(ok=True, reason=f"{self._target} is drained")
                case RegistrationStep.GIVE_UP:
                    return LoadBalancerResult(
                        ok=False,
                        reason=f"{self._target} is not drained after {self._drain_s:g} s: "
                        f"{reading or 'no response'}",
                    )
                case RegistrationStep.DEREGISTER:
                    try:
                        await self._remove(
                            until=started_at + min(self._drain_s, BALANCER_TIMEOUT_S)
                        )
                    except NotFoundError as error:
                        return LoadBalancerResult(
                            ok=True, reason=f"{self._target} is not receiving traffic: {error}"
                        )
                    requested_at = clock.now()
                case _:  # The target is still draining.
                    remaining_s = max(0.1, started_at + self._drain_s - now)
                    await asyncio.sleep(min(get_poll_delay(now - started_at), remaining_s))
            reading = await self._read_target()

    async def _remove(self, *, until: float) -> None:
        """Deregister the target, retrying while the cloud API is throttled or unresponsive.

        Retries end at `until`, because a stopping service waits no longer than that.
        """
        while True:
            try:
                async with asyncio.timeout(BALANCER_TIMEOUT_S):
                    return await self._target.remove()
            except (SteadError, TimeoutError) as error:
                is_transient = classify_error(error) is Recovery.TRANSIENT
                if not is_transient or clock.now() + RETRY_DELAY_S >= until:
                    raise
            await asyncio.sleep(RETRY_DELAY_S)

    async def _read_target(self) -> TargetReading | None:
        try:
            async with asyncio.timeout(BALANCER_TIMEOUT_S):
                return await self._target.read_target()
        except SteadError, TimeoutError:
            return None  # The target may still be draining, so keep waiting until the deadline.
