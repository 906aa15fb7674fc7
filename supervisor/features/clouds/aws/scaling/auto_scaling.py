"""Handle the EC2 lifecycle events of this instance, for `--auto-scaling`.

A new host completes its Auto Scaling group's launch lifecycle hook once its services are ready (see
core/launch.py). A host that enters a warm pool does the same (see warm_pool.py). Stead handles only
hooks whose names start with `stead-`, because the others belong to other software.

When the instance is about to be terminated (see core/notices.py), the host waits for its turn and
its successors (see termination.py). The services are then drained and stopped in order, the host
leaves the ring permanently, and the termination hook is completed.

After a rebalance recommendation, the host keeps serving but tells the ring that it is at risk, so
that other hosts take over the duties that only one member performs (see groups/at_risk.py). If the
instance is later terminated, it receives a separate notice.

Notices are polled from the metadata service every few seconds. AWS APIs are called only while a
lifecycle hook is waiting for this host, and before the host is updated in a rollout (see
refresh_freeze.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.clouds.aws.client import Aws
from steadlib.errors import InputError, SteadError, with_next
from steadlib.limits import STOP_ALL_TIMEOUT_S
from supervisor.base import clock
from supervisor.base.condition import wait_for_event
from supervisor.features.clouds.aws.join.core.polling import compute_poll_interval_s
from supervisor.features.clouds.aws.scaling.core.launch import (
    HOOK_WAIT_STATES,
    PENDING_STATES,
    LaunchAction,
    LaunchingHost,
    decide_launch,
    find_last_failed_launch,
)
from supervisor.features.clouds.aws.scaling.core.notices import (
    REBALANCE_PATH,
    SCALE_IN_STOP_S,
    SPOT_ACTION_PATH,
    TARGET_STATE_PATH,
    TERMINATED_STATES,
    WARM_POOL_STATES,
    PendingShutdown,
    describe_risk,
    expects_instance,
    parse_shutdown,
)
from supervisor.features.clouds.aws.scaling.core.refresh import describe_active_refresh
from supervisor.features.clouds.aws.scaling.refresh_freeze import RefreshFreeze
from supervisor.features.clouds.aws.scaling.termination import Termination
from supervisor.features.clouds.aws.scaling.warm_pool import WarmPool
from supervisor.gossip.discovery.source import BACKOFF, ErrorReporter
from supervisor.model.cloud import InstanceLifecycle
from supervisor.model.groups import at_risk
from supervisor.model.groups.at_risk import encode_risk_fact
from supervisor.model.storage.announced_services import read_announced_services
from supervisor.ring import permits

if TYPE_CHECKING:
    from supervisor.base.journal.writer import Level
    from supervisor.cluster.census_sync import CensusSync
    from supervisor.model.spec.spec import ServiceGroup
    from supervisor.service.host import HostResources

# The polling interval for termination notices, as recommended by AWS. Polling needs no API calls.
NOTICE_POLL_S: Final = 5.0
# The number of attempts to complete a termination hook, which may become active only after the
# notice.
HOOK_TRIES: Final = 3
ROLES_TAG: Final = "stead-roles"
HOOK_PREFIX: Final = "stead-"
LAUNCHING: Final = "autoscaling:EC2_INSTANCE_LAUNCHING"
TERMINATING: Final = "autoscaling:EC2_INSTANCE_TERMINATING"
LAUNCH_MESSAGES: Final = {
    LaunchAction.WAIT: "the Auto Scaling group is waiting for this host",
    LaunchAction.CONTINUE: "the Auto Scaling group can put this host in service",
    LaunchAction.ABANDON: "the Auto Scaling group will replace this host",
}
# The error code for a hook that is already completed, has timed out, or is not active yet.
NOT_ACTIVE: Final = "ValidationError"


class LifecycleHook(Struct, frozen=True, kw_only=True):
    name: str
    heartbeat_timeout_s: float
    # The time after which AWS stops waiting, regardless of heartbeats.
    global_timeout_s: float


class AutoScaling(InstanceLifecycle):
    """The lifecycle of this host as an EC2 instance.

    AWS is not contacted until `run` is called. The `stop` callback takes a reason and shuts down
    the supervisor.
    """

    name = "Auto Scaling"

    def __init__(
        self,
        aws: Aws,
        host: HostResources,
        sync: CensusSync,
        stop: Callable[[str], None],
    ) -> None:
        self._aws = aws
        self._host = host
        self._sync = sync
        self._stop = stop
        self._refresh_freeze = RefreshFreeze(host, self._describe_refresh)
        self._pool = WarmPool(host, sync)
        self._pending_shutdown: PendingShutdown | None = None
        self._termination: Termination | None = None
        self._is_terminating = asyncio.Event()
        self._stop_deadline = inf  # The time at which a Spot notice no longer lets services run.
        # The reason why this host may be terminated soon, or an empty string.
        self.risk_reason = ""
        # The target lifecycle state set by the Auto Scaling group.
        self._target_state: str | None = None
        self._target_changed = asyncio.Event()
        self._scaling_group = ""
        self._has_read_roles = False
        self._last_message = ""

    async def run(self) -> None:
        """Handle notices, lifecycle hooks and instance refreshes until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(
                self._repeat(self.poll_notices, "notices", retry_delay_s=NOTICE_POLL_S),
                name="notices of AWS",
            )
            tasks.create_task(self._leave(), name="departure")
            tasks.create_task(
                self._repeat(self._handle_transition, "lifecycle hooks", retry_delay_s=BACKOFF),
                name="lifecycle hooks",
            )
            tasks.create_task(
                self._repeat(
                    self._refresh_freeze.handle_check_request,
                    "instance refreshes",
                    retry_delay_s=NOTICE_POLL_S,
                ),
                name="instance refreshes",
            )

    async def _repeat(
        self, work: Callable[[], Awaitable[None]], label: str, *, retry_delay_s: float
    ) -> None:
        """Call `work` in an endless loop and report its failures.

        `retry_delay_s` is the delay after a failure, or BACKOFF (zero) for exponential backoff.
        """
        error_reporter = ErrorReporter(
            partial(self._log, level="warning"), f"{label}: AWS is responding again", retry_delay_s
        )
        failures = 0
        while True:
            try:
                await work()
                error_reporter.update("")
                failures = 0
            except (SteadError, OSError) as error:
                error_reporter.update(f"{label}: {with_next(error)}")
                failures += 1
            if not failures:
                delay_s = NOTICE_POLL_S
            elif retry_delay_s == BACKOFF:
                delay_s = compute_poll_interval_s(failures)
            else:
                delay_s = retry_delay_s
            await asyncio.sleep(delay_s)

    @property
    def rollout_hold_reason(self) -> str:
        return self._refresh_freeze.hold_reason

    def get_rollout_wait_reason(self, group: ServiceGroup) -> str:
        """Return why this host's rollout step must wait, or an empty string if it can start."""
        return (
            self._refresh_freeze.get_rollout_wait_reason(group)
            if self._host.settings.auto_scaling
            else ""
        )

    def _log(self, message: str, *, level: Level | None = None) -> None:
        if message != self._last_message:
            self._last_message = message
            self._host.journal.write("supervisor", "Auto Scaling", message, level=level)

    # Instance shutdown.

    @property
    def stop_timeout_s(self) -> float:
        """The number of seconds available for stopping all services."""
        if self._pending_shutdown is None:
            return STOP_ALL_TIMEOUT_S
        return min(self._pending_shutdown.stop_timeout_s, self._stop_deadline - clock.now())

    @property
    def departure_wait_reason(self) -> str:
        return self._termination.wait_reason if self._termination is not None else ""

    @property
    def departure_problem(self) -> str:
        return self._termination.problem if self._termination is not None else ""

    def facts(self) -> dict[str, bytes]:
        """Return the at-risk record to publish to the ring, if this host is at risk."""
        if (shutdown := self._pending_shutdown) is not None and shutdown.is_permanent:
            return {at_risk.FACT_NAME: encode_risk_fact(shutdown.reason, is_leaving=True)}
        return {at_risk.FACT_NAME: encode_risk_fact(self.risk_reason)} if self.risk_reason else {}

    async def poll_notices(self) -> None:
        """Poll the metadata service, and begin to leave on the first shutdown notice."""
        metadata = self._aws.metadata
        spot_notice = await metadata.get(SPOT_ACTION_PATH)
        target_state = await metadata.get(TARGET_STATE_PATH)
        recommendation = await metadata.get(REBALANCE_PATH)
        if target_state != self._target_state:
            self._target_state = target_state
            self._target_changed.set()
        shutdown, pending = (
            parse_shutdown(spot_notice, target_state, clock.wall()),
            self._pending_shutdown,
        )
        # A Spot notice overrides the patience of a lifecycle hook.
        if shutdown is not None and (pending is None or pending.can_wait > shutdown.can_wait):
            self._begin_shutdown(shutdown)
        self._update_risk(describe_risk(recommendation))
        await self._read_roles()

    def _begin_shutdown(self, shutdown: PendingShutdown) -> None:
        if self._pending_shutdown is not None:  # The Auto Scaling group still terminates it.
            shutdown = replace(shutdown, is_permanent=True)
        self._pending_shutdown = shutdown
        if not shutdown.can_wait:
            self._stop_deadline = clock.now() + shutdown.stop_timeout_s
        if self._termination is None:
            self._termination = Termination(
                self._sync.leases,
                shutdown,
                self._expects_replacement,
                self._count_volumes_if_attached,
            )
        self._termination.limit(shutdown.leave_timeout_s)
        self._log(f"leaving: {shutdown.reason}")
        self._sync.publish()
        self._is_terminating.set()

    async def _leave(self) -> None:
        """Wait for a shutdown notice, prepare the services, and stop the supervisor."""
        await self._is_terminating.wait()
        assert self._termination is not None
        assert self._pending_shutdown is not None
        if self._pending_shutdown.can_wait:
            with suppress(SteadError):  # If the hook expires, the system shuts the supervisor down.
                hooks = await self._fetch_hooks(TERMINATING)
                held_s = min((hook.global_timeout_s for hook in hooks), default=0.0)
                self._termination.limit(held_s - SCALE_IN_STOP_S)
        await self._sync.wait_for_initial_sync(NOTICE_POLL_S)
        await self._termination.run()
        self._stop(self._pending_shutdown.reason)

    async def _expects_replacement(self) -> bool:
        """Return whether a new instance is coming. The role of an older stack may not ask that."""
        with suppress(SteadError):
            response = await self._aws.call(
                "autoscaling",
                "DescribeAutoScalingGroups",
                AutoScalingGroupNames=[self._scaling_group],
            )
            return any(map(expects_instance, response["AutoScalingGroups"]))
        return False

    def _count_volumes_if_attached(self, service: str) -> int:
        has_volume = self.roles is not None and self.roles.has_volume
        return self.count_volumes(service) if has_volume else 0

    async def _read_roles(self) -> None:
        """Read the tag once. It is absent unless the instance allows tags in its metadata."""
        if self.roles is None or self._has_read_roles:
            return
        tag = await self._aws.metadata.get(f"meta-data/tags/instance/{ROLES_TAG}")
        self._has_read_roles = True
        try:
            self.roles.claim_roles((tag or "").replace(",", " ").split())
        except InputError as error:
            self._log(f"ignoring the tag {ROLES_TAG}: {with_next(error)}", level="warning")

    def _update_risk(self, risk_reason: str) -> None:
        """Log and publish a change in whether this instance may be terminated soon."""
        if risk_reason == self.risk_reason:
            return
        self.risk_reason = risk_reason
        if risk_reason:
            message = (
                f"{risk_reason}; other hosts take over this host's singleton roles, and its "
                "services keep running"
            )
        else:
            message = "EC2 no longer recommends replacing this instance"
        self._host.journal.write("supervisor", "supervisor", message)
        self._sync.publish()
        self._host.changed.notify_all()

    async def close(self) -> None:
        """Finish the shutdown after all services have stopped.

        If the instance will not return, leave the ring and complete the termination hooks so that
        the Auto Scaling group can proceed.
        """
        shutdown = self._pending_shutdown
        if shutdown is None or not shutdown.is_permanent:
            if self._target_state in WARM_POOL_STATES:
                await self._pool.leave_ring()
            return
        await self._host.ring.depart(shutdown.reason, is_final=True)
        try:
            for hook in await self._fetch_hooks(TERMINATING):
                for _ in range(HOOK_TRIES):
                    if await self._complete_hook(hook, LaunchAction.CONTINUE):
                        break
                    await asyncio.sleep(1)
        except SteadError as error:
            message = (
                "cannot notify the Auto Scaling group that this host has stopped, so the group "
                f"will wait until its lifecycle hook times out: {error}"
            )
            self._log(message, level="warning")

    # Lifecycle hooks.

    async def _handle_transition(self) -> None:
        """Wait for a new target state, and handle the lifecycle hooks of that transition."""
        await self._target_changed.wait()
        self._target_changed.clear()
        try:
            if self._target_state in TERMINATED_STATES:
                await self._extend_termination_hooks()
            else:
                await self._handle_launch()
        except SteadError:
            self._target_changed.set()  # Make the next call retry this transition.
            raise

    async def _extend_termination_hooks(self) -> None:
        """Send heartbeats while the services stop. `close` completes the hooks afterwards."""
        hooks = await self._fetch_hooks(TERMINATING)
        while hooks and not await wait_for_event(
            self._target_changed, compute_heartbeat_interval_s(hooks)
        ):
            await self._send_heartbeats(hooks)

    async def _handle_launch(self) -> None:
        """Move this host into service or into the warm pool, and complete the waiting hooks."""
        enters_warm_pool = self._target_state in WARM_POOL_STATES
        if enters_warm_pool:
            self._pool.prepare()
        else:
            await self._pool.enter_service()
        # The hooks become active only when the instance has left its pending state.
        state = ""
        while not self._target_changed.is_set():
            state = await self._fetch_state()
            if has_left_pending(state, enters_warm_pool=enters_warm_pool):
                break
            await wait_for_event(self._target_changed, NOTICE_POLL_S)
        hooks: list[LifecycleHook] = []
        if state in HOOK_WAIT_STATES:
            # An instance that returns to the warm pool is held by the termination hook.
            transitions = [LAUNCHING, TERMINATING] if enters_warm_pool else [LAUNCHING]
            hooks = await self._fetch_hooks(*transitions)
        if hooks or enters_warm_pool:
            await self._complete_launch(hooks, enters_warm_pool=enters_warm_pool)
        self.wait_reason = ""

    async def _complete_launch(self, hooks: list[LifecycleHook], *, enters_warm_pool: bool) -> None:
        """Wait for a launch decision and complete the hooks with it, sending heartbeats meanwhile.

        Return early if the target state changes or the hooks are no longer active. When the host
        enters a warm pool, this method runs even if there are no hooks.
        """
        host = self._host
        started_at = clock.now()
        last_failure_at = None
        last_heartbeat = started_at
        readiness_timer = StabilityTimer()
        isolation_timer = StabilityTimer()
        while not self._target_changed.is_set():
            now = clock.now()
            ready_by_service = self.get_readiness_by_service()
            isolation_reason = self._describe_isolation()
            launching = LaunchingHost(
                ready_by_service=ready_by_service,
                unchanged_s=readiness_timer.measure_s(ready_by_service, now),
                waited_s=now - started_at,
                # Decide one heartbeat interval before AWS stops waiting.
                wait_limit_s=min(
                    (hook.global_timeout_s - compute_heartbeat_interval_s(hooks) for hook in hooks),
                    default=inf,
                ),
                isolation_reason=isolation_reason,
                isolated_s=isolation_timer.measure_s(bool(isolation_reason), now),
                since_failed_launch_s=None
                if last_failure_at is None
                else clock.wall() - last_failure_at,
            )
            decision = decide_launch(launching)
            if decision.action is LaunchAction.ABANDON:
                # Another failed launch can prevent the replacement. Looking for one costs an API
                # call, so do it only now, and then decide again.
                last_failure_at = await self._fetch_last_failure_time()
                since_failure_s = None
                if last_failure_at is not None:
                    since_failure_s = clock.wall() - last_failure_at
                decision = decide_launch(replace(launching, since_failed_launch_s=since_failure_s))
            message = f"{LAUNCH_MESSAGES[decision.action]}: {decision.reason}"
            self._log(message)
            # A host without services enters service by itself after LAUNCH_IDLE_S.
            self.wait_reason = message if ready_by_service or isolation_reason else ""
            if decision.action is not LaunchAction.WAIT:
                if enters_warm_pool and decision.action is LaunchAction.CONTINUE:
                    await self._pool.go_idle()
                for hook in hooks:
                    await self._complete_hook(hook, decision.action)
                return
            if hooks and now - last_heartbeat >= compute_heartbeat_interval_s(hooks):
                last_heartbeat = now
                if not await self._send_heartbeats(hooks):
                    return
            jitter = 0.9 + host.random_source.random() / 5  # From 0.9 to 1.1.
            await wait_for_event(self._target_changed, NOTICE_POLL_S * jitter)

    def get_readiness_by_service(self) -> dict[str, bool]:
        """Map each service that should be running to whether it receives requests.

        Services that are still being loaded are included as not ready.
        """
        services = self._host.services
        expected = [
            service
            for service in services.values()
            if service.spec.should_run and not service.is_unloading and service.job is None
        ]
        missing = read_announced_services(self._host.root.sup) - services.keys()
        conditions = self.roles.get_launch_conditions() if self.roles else {}
        conditions |= dict.fromkeys(missing, False)
        return conditions | {
            service.name: service.serving
            and not service.registration.wait_reason
            and not permits.lacks_permit(self._host.ring, str(service.spec.service_group))
            for service in expected
        }

    def _describe_isolation(self) -> str:
        if self._host.ring.is_alone:
            return "no other ring member is responding"
        if any(service.published.depot_unreachable for service in self._host.services.values()):
            return "the depot is not responding"
        return ""

    # API calls.

    async def _fetch_state(self) -> str:
        """Return this instance's lifecycle state, or an empty string if it is not in a group."""
        aws = self._aws
        response = await aws.call(
            "autoscaling",
            "DescribeAutoScalingInstances",
            InstanceIds=[(await aws.metadata.identity()).instance],
        )
        for instance in response["AutoScalingInstances"]:
            self._scaling_group = str(instance["AutoScalingGroupName"])
            return str(instance["LifecycleState"])
        return ""

    async def _fetch_hooks(self, *transitions: str) -> list[LifecycleHook]:
        """Return Stead's lifecycle hooks for the given transitions in this instance's group."""
        if not self._scaling_group and not await self._fetch_state():
            return []
        response = await self._aws.call(
            "autoscaling", "DescribeLifecycleHooks", AutoScalingGroupName=self._scaling_group
        )
        return [
            LifecycleHook(
                name=hook["LifecycleHookName"],
                heartbeat_timeout_s=hook["HeartbeatTimeout"],
                global_timeout_s=hook["GlobalTimeout"],
            )
            for hook in response["LifecycleHooks"]
            if hook["LifecycleTransition"] in transitions
            and hook["LifecycleHookName"].startswith(HOOK_PREFIX)
        ]

    async def _fetch_last_failure_time(self) -> float | None:
        response = await self._aws.call(
            "autoscaling",
            "DescribeScalingActivities",
            AutoScalingGroupName=self._scaling_group,
            MaxRecords=100,
        )
        return find_last_failed_launch(response["Activities"])

    async def _describe_refresh(self) -> str:
        """Describe the group's active instance refresh, or return an empty string if none."""
        if self._target_state is None or (
            not self._scaling_group and not await self._fetch_state()
        ):
            return ""
        response = await self._aws.call(
            "autoscaling",
            "DescribeInstanceRefreshes",
            AutoScalingGroupName=self._scaling_group,
            MaxRecords=10,
        )
        return describe_active_refresh(response["InstanceRefreshes"])

    async def _complete_hook(self, hook: LifecycleHook, result: LaunchAction) -> bool:
        """Complete a lifecycle hook, and return whether it was active."""
        return await self._call_hook_operation(
            hook, "CompleteLifecycleAction", LifecycleActionResult=str(result)
        )

    async def _send_heartbeats(self, hooks: list[LifecycleHook]) -> bool:
        """Send heartbeats to extend the hooks' timeouts, and return whether any is active."""
        results = [
            await self._call_hook_operation(hook, "RecordLifecycleActionHeartbeat")
            for hook in hooks
        ]
        return any(results)

    async def _call_hook_operation(
        self, hook: LifecycleHook, operation: str, **parameters: Any
    ) -> bool:
        instance = (await self._aws.metadata.identity()).instance
        try:
            await self._aws.call(
                "autoscaling",
                operation,
                AutoScalingGroupName=self._scaling_group,
                LifecycleHookName=hook.name,
                InstanceId=instance,
                **parameters,
            )
        except InputError as error:
            if error.data.get("code") != NOT_ACTIVE:
                raise
            return False
        return True


def has_left_pending(state: str, *, enters_warm_pool: bool) -> bool:
    """Return whether the instance has reached or passed the state in which hooks wait.

    A stopped instance that is leaving the warm pool may briefly be reported as still entering
    the pool.
    """
    if state in PENDING_STATES:
        return False
    if enters_warm_pool and state:
        return state.startswith("Warmed:")
    return True


def compute_heartbeat_interval_s(hooks: list[LifecycleHook]) -> float:
    """Return a heartbeat interval that tolerates the loss of two heartbeats."""
    return min(hook.heartbeat_timeout_s for hook in hooks) / 3


class StabilityTimer:
    """A timer that measures how long a value has stayed the same."""

    def __init__(self) -> None:
        self._value: object = None
        self._since = 0.0

    def measure_s(self, value: object, now: float) -> float:
        if value != self._value:
            self._value, self._since = value, now
        return now - self._since
