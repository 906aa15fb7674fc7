"""Plan a drain, the steps that let a service finish its requests before the shutdown signal.

A drain starts when the service leaves the census, the list of members from which other hosts take
their addresses.

The supervisor deregisters the service from its load balancer, runs the `pre-stop` hook, waits until
the other hosts have learned of the stop, waits for the requests that a reverse proxy has sent, and
then repeats the `drained` hook until it exits with 0. Steps that do not apply are skipped. The last
two steps come last because new clients may still connect before then.

- Only a service that was ready has clients to drain. Any other service, and any job, runs only
  `pre-stop`.
- The wait for other hosts starts when the service leaves the census and binds, so it overlaps with
  a slow `pre-stop` hook.
- `timeout_s` limits the whole drain, and is extended by the time that the operator allows for a
  load balancer. When it expires, the signal is sent and the unfinished steps are reported.
- The requests get at most half of `timeout_s`, because new ones may be waiting for this host.
- The reason shown for the state lists the remaining steps.

The settings come from `[drain]` in service.toml. See state.py for the transitions,
service/driver.py for the propagation delay and balancers/load_balancer.py for deregistration.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.cli.duration import describe_duration
from steadlib.errors import FormatError
from steadlib.fields import Fields
from steadlib.limits import DRAIN_MAX_S, DRAIN_TIMEOUT_S
from supervisor.model.lifecycle.events import ServicePlan

DRAIN_POLL_S: Final = 1.0  # The interval between runs of the `drained` hook.
# The limit for a process that still acts as the leader, while its successor is taking over.
FENCING_DRAIN_S: Final = 5.0


class DrainStep(StrEnum):
    DEREGISTER = "load balancer"
    PRE_STOP = "pre-stop hook"
    PROPAGATE = "until other hosts know"
    REQUESTS = "running requests"
    DRAINED = "drained hook"


KEYS: Final = ("wait_s", "timeout_s")


class Drain(Struct, frozen=True, kw_only=True):
    """The progress of one drain.

    The first step in `remaining_steps` is in progress. Times are on the caller's clock.
    """

    remaining_steps: tuple[DrainStep, ...]
    wait_s: float
    propagated_at: float
    timeout_s: float
    timeout_at: float
    retry_at: float | None = None  # The time at which the `drained` hook runs again.
    last_result: str = ""  # The latest result of the `drained` hook.

    def is_at(self, step: DrainStep) -> bool:
        return self.remaining_steps[:1] == (step,)

    def complete_step(self) -> Drain:
        """Return the drain with its current step completed."""
        return replace(self, remaining_steps=self.remaining_steps[1:], retry_at=None)

    def schedule_retry(self, result: str, now: float) -> Drain:
        """Schedule a retry after the `drained` hook reported that clients remain."""
        return replace(self, retry_at=now + DRAIN_POLL_S, last_result=result)

    def start_retry(self) -> Drain:
        """Return the drain with the retry of the `drained` hook marked as started."""
        return replace(self, retry_at=None)

    @property
    def next_deadline(self) -> float:
        """The drain's next deadline."""
        if self.is_at(DrainStep.PROPAGATE):
            return min(self.propagated_at, self.timeout_at)
        return self.timeout_at if self.retry_at is None else min(self.retry_at, self.timeout_at)

    @property
    def remaining_description(self) -> str:
        """A human-readable list of the steps that remain before the signal."""
        names = [
            f"{describe_duration(self.wait_s)} for other hosts to be notified"
            if step is DrainStep.PROPAGATE
            else str(step)
            for step in self.remaining_steps
        ]
        description = ", ".join(names)
        if self.last_result:
            description += f" ({self.last_result})"
        return description


def plan_drain(
    plan: ServicePlan,
    *,
    was_ready: bool,
    propagation_s: float,
    now: float,
    is_fencing: bool = False,
    is_behind_proxy: bool = False,
) -> Drain | None:
    """Start a drain, or return None if no step applies.

    `propagation_s` is the time that other hosts need to learn of the stop. It is used if the plan
    sets no drain time. `is_fencing` cuts the drain of a former leader short.
    """
    wait_s = propagation_s if plan.drain_s is None else plan.drain_s
    if is_fencing:
        wait_s = min(wait_s, propagation_s)
    applies = {
        DrainStep.DEREGISTER: was_ready and plan.balancer,
        DrainStep.PRE_STOP: plan.pre_stop,
        DrainStep.PROPAGATE: was_ready and wait_s > 0,
        DrainStep.REQUESTS: was_ready and is_behind_proxy,
        DrainStep.DRAINED: was_ready and plan.drained,
    }
    steps = tuple(step for step, is_needed in applies.items() if is_needed)
    if not steps:
        return None
    # The operator may set a wait that exceeds the package's timeout.
    timeout_s = max(plan.drain_timeout_s, wait_s)
    if applies[DrainStep.DEREGISTER]:
        timeout_s += plan.deregister_s
    if is_fencing:
        timeout_s = min(timeout_s, FENCING_DRAIN_S)
    return Drain(
        remaining_steps=steps,
        wait_s=wait_s,
        propagated_at=now + wait_s,
        timeout_s=timeout_s,
        timeout_at=now + timeout_s,
    )


class DrainSettings(Struct, frozen=True, kw_only=True):
    """A package's drain settings. If `wait_s` is None, the ring's propagation delay is used."""

    wait_s: float | None = None
    timeout_s: float = DRAIN_TIMEOUT_S


def parse_drain_settings(tables: Mapping[str, object], *, thing: str) -> DrainSettings:
    """Parse `[drain]` from service.toml. Raise FormatError if it is invalid."""
    table = Fields(tables, thing).subtable("drain")
    if unknown := [key for key in table.table if key not in KEYS]:
        raise FormatError(
            table.subject, f"unknown key {unknown[0]!r}", next=f"use one of {', '.join(KEYS)}"
        )
    wait_s = table.seconds("wait_s", None, maximum=DRAIN_MAX_S)
    timeout_s = table.seconds("timeout_s", DRAIN_TIMEOUT_S, maximum=DRAIN_MAX_S)
    if wait_s is not None and wait_s > timeout_s:
        raise FormatError(
            table.subject,
            f"wait_s {wait_s:g} exceeds timeout_s {timeout_s:g}, the time limit for the whole "
            "drain",
        )
    return DrainSettings(wait_s=wait_s, timeout_s=timeout_s)
