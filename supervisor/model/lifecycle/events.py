"""The states, events and effects of the service state machine in state.py.

The driver (service/driver.py) feeds events to the state machine and executes the effects that it
returns. The census lists the serving members of each group, and a bind is a service's dependency on
another group.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import Struct

from steadlib.limits import (
    DRAIN_TIMEOUT_S,
    HEALTH_FAILURES,
    HEALTH_SUCCESSES,
    READY_DEADLINE_S,
    SHUTDOWN_TIMEOUT_S,
)

# An update is considered good after serving this long, because a faulty release usually fails
# within its first seconds.
TRIAL_S: Final = 10.0
# A service without a probe is ready after this long. A bad flag or a port conflict makes a process
# exit sooner.
MIN_UPTIME_S: Final = 1.0


class ServiceState(StrEnum):
    DOWN = "down"  # The service is not running and is not supposed to run.
    WAITING = "waiting"  # The service should run but lacks its package, binds or configuration.
    INITIALIZING = "initializing"  # The init hook is running.
    SPAWNING = "spawning"  # The holder is starting the process.
    STARTING = "starting"  # The process is running but is not ready yet.
    READY = "ready"
    RUNNING = "running"  # A job's process is running.
    # The service has left the census and binds but still serves open connections (see drain.py).
    DRAINING = "draining"
    STOPPING = "stopping"  # The process has been sent the shutdown signal.
    FINISHING = "finishing"  # The process has exited and the post-stop hook is running.
    BACKOFF = "backoff"  # The service has failed and is waiting to be restarted.
    CRASH_LOOPING = "crash-looping"  # Like BACKOFF, but after several consecutive failures.


UP_STATES = frozenset({ServiceState.STARTING, ServiceState.READY})
# The reason for READY_OK when the process reports its own readiness.
SELF_REPORTED_READY = "the service reported that it is ready"
BACKOFF_STATES = frozenset({ServiceState.BACKOFF, ServiceState.CRASH_LOOPING})


class Event(StrEnum):
    WANTED_UP = "wanted up"
    WANTED_DOWN = "wanted down"
    PREPARED = "prepared"  # The package, binds and configuration are in place.
    BLOCKED = "blocked"  # The package, a bind or the configuration is missing.
    INIT_OK = "init ok"
    INIT_FAILED = "init failed"
    # The old instance has served while the hooks ran, and cannot run beside the new one.
    OLD_INSTANCE_MUST_STOP = "old instance must stop"
    STARTED = "started"
    START_REFUSED = "start refused"
    ATTACHED = "attached"  # A process started by a previous supervisor is still running.
    EXITED = "exited"
    READY_OK = "ready ok"
    HEALTH = "health"
    UNRESPONSIVE = "unresponsive"  # Enough consecutive checks have failed to trigger a restart.
    DEREGISTERED = "deregistered"  # The load balancer has responded, successfully or not.
    PRE_STOP_ENDED = "pre-stop ended"
    REQUESTS_ENDED = "requests ended"  # The running requests have finished, or their time is up.
    DRAINED = "drained"  # The `drained` hook reports that no clients remain.
    NOT_DRAINED = "not drained"
    POST_STOP_ENDED = "post-stop ended"
    DEADLINE = "deadline"
    RESTART = "restart"
    RECONFIGURE = "reconfigure"


class Check(StrEnum):
    """The result of a health check, in the order of Habitat's hook exit codes 0 to 3."""

    OK = "ok"
    WARNING = "warning"
    CRITICAL = "critical"
    UNKNOWN = "unknown"


class ServiceHealth(StrEnum):
    UNKNOWN = "unknown"
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"


class ServicePlan(Struct, frozen=True, kw_only=True):
    """The package properties that the state machine uses. Durations are in seconds."""

    # Whether the package has each of these hooks.
    init: bool = False
    post_run: bool = False
    pre_stop: bool = False
    post_stop: bool = False
    drained: bool = False
    balancer: bool = False  # Whether clients connect through a load balancer.
    # The time allowed for load balancers to drain the service, in addition to `drain_timeout_s`.
    deregister_s: float = 0.0
    ready_probe: bool = False
    notifies_ready: bool = False  # Whether the service notifies the holder when it is ready.
    health_check: bool = False
    ready_deadline_s: float = READY_DEADLINE_S
    settle_s: float = MIN_UPTIME_S
    health_failures: int = HEALTH_FAILURES
    health_successes: int = HEALTH_SUCCESSES
    # The number of consecutive failed checks after which a previously healthy service is restarted,
    # or 0 for never.
    restart_after: int = 0
    # The minimum time between leaving the census and the signal. If it is None, the ring's
    # propagation delay is used.
    drain_s: float | None = None
    drain_timeout_s: float = DRAIN_TIMEOUT_S  # The maximum duration of a drain.
    stop_timeout_s: float = SHUTDOWN_TIMEOUT_S
    trial_s: float = TRIAL_S
    # Whether a new instance can start while the old one is serving (see overlap.py).
    overlap: bool = False
    # Whether the hooks of a new release can run while the old instance is serving.
    hooks_overlap: bool = False
    job: bool = False  # Whether the process runs to completion and is not restarted.
    run_timeout_s: float | None = None  # The time limit for a job.


class ServiceEvent(Struct, frozen=True, kw_only=True):
    """An event and its data. `reason` is a human-readable reason."""

    event: Event
    reason: str = ""
    plan: ServicePlan | None = None
    check: Check | None = None
    # For ATTACHED, whether the previous supervisor saw the process become ready.
    was_ready: bool = False
    was_healthy: bool = False  # For ATTACHED, whether the process had passed a health check.
    is_post_run_pending: bool = False  # For ATTACHED, whether the post-run hook has yet to succeed.
    uptime_s: float = 0.0  # For ATTACHED, the uptime of the process.
    time_in_state_s: float = 0.0  # For ATTACHED, the time spent in the current state.
    out_of_memory: bool = False  # For EXITED and INIT_FAILED, whether the OOM killer was the cause.
    # For BLOCKED, whether the cause is a persistent error rather than another service.
    is_persistent_error: bool = False
    # For WANTED_DOWN and RESTART, the time until other hosts learn that the service has stopped
    # serving.
    propagation_s: float = 0.0
    # For WANTED_DOWN and RESTART, whether a reverse proxy has been sending requests to the service.
    is_behind_proxy: bool = False
    # For STARTED, how long the new instance must be ready before it takes over requests from the
    # old one.
    warm_up_s: float = 0.0
    # For RESTART, whether this instance keeps serving while the new one starts.
    side_by_side: bool = False
    only_for_hooks: bool = False  # For RESTART, whether it does so only until the hooks have run.
    # For RESTART, whether an old instance is handling the requests.
    old_instance_serves: bool = False
    hands_over: bool = False  # For RESTART, whether a leader first gives its lease to a successor.
    # For WANTED_DOWN and RESTART, whether the process acts as the leader without holding the lease.
    is_fencing: bool = False


class QueuedEvent(Struct, frozen=True):
    """An entry in a service's event queue.

    `step_number` is the number of the step that produced the event, or None if it has another
    source. An entry without an event makes the driver check whether the rendered files have
    changed. `completes_switch` marks the last entry that a rollout's switch has queued.
    """

    event: ServiceEvent | None
    step_number: int | None = None
    completes_switch: bool = False


# Effects, which are instructions to the driver.


class Prepare(Struct, frozen=True):
    """Look up the package, binds and configuration, then emit PREPARED or BLOCKED."""


class RunHook(Struct, frozen=True):
    """Run a hook. The init, pre-stop, drained and post-stop hooks emit an event."""

    name: str


class StopInit(Struct, frozen=True):
    """Send SIGTERM to the init hook, or SIGKILL if `kill` is set.

    The hook's exit emits the usual event.
    """

    kill: bool = False


class Cancel(Struct, frozen=True):
    """Cancel the preparation or kill the running hook, without emitting an event."""


class Register(Struct, frozen=True):
    """Register the service with the load balancer, with retries. No event is emitted."""


class Deregister(Struct, frozen=True):
    """Remove the service from the load balancer, then emit DEREGISTERED."""


class AwaitRequests(Struct, frozen=True):
    """Wait at most `timeout_s` for the running requests, then emit REQUESTS_ENDED."""

    timeout_s: float


class StartProcess(Struct, frozen=True):
    """Ask the holder to start the process, then emit STARTED or START_REFUSED."""


class SignalProcess(Struct, frozen=True):
    """Send the shutdown signal, which reaches the main process before its children."""


class KillProcess(Struct, frozen=True):
    """Send SIGKILL to all processes."""


class WatchReady(Struct, frozen=True):
    """Run the readiness probe until it succeeds, then emit READY_OK."""


class WatchHealth(Struct, frozen=True):
    """Run the health check periodically and emit HEALTH for each result.

    `at_once` requests an immediate check because the latest result is stale.
    """

    at_once: bool = False


class StopWatching(Struct, frozen=True):
    """Stop the probes, and stop retrying the post-run hook and load balancer calls."""


class KeepAsOldInstance(Struct, frozen=True):
    """Keep the process serving as the old instance while the new one starts."""

    only_for_hooks: bool = False


class Failed(Struct, frozen=True):
    """Report that the service failed to start, exited unexpectedly or is unhealthy.

    `during_startup` is true if the service failed before it was ready.
    """

    reason: str
    during_startup: bool = False
    out_of_memory: bool = False


class RequestRestart(Struct, frozen=True):
    """Request the restart of a service that keeps failing its health check.

    The driver emits UNRESPONSIVE once the group can spare the member.
    """

    reason: str


class BecameReady(Struct, frozen=True):
    """Record that the process has become ready, for use after a supervisor restart."""


class TrialPassed(Struct, frozen=True):
    """Mark the release as good.

    The service has been ready for the whole trial period, and healthy if it has a health check.
    """


class ServiceReport(Struct, frozen=True):
    """Write the new state and the reason for it to the journal."""

    state: ServiceState
    reason: str


Effect = (
    Prepare
    | RunHook
    | StopInit
    | Cancel
    | Register
    | Deregister
    | AwaitRequests
    | StartProcess
    | SignalProcess
    | KillProcess
    | WatchReady
    | WatchHealth
    | StopWatching
    | KeepAsOldInstance
    | Failed
    | RequestRestart
    | BecameReady
    | TrialPassed
    | ServiceReport
)


class Decision(Struct, frozen=True):
    """One line of `stead why` output, with the time, the new state and the reason."""

    at: float
    state: ServiceState
    reason: str
