"""Decide which instance gets the requests during an update, and when the old one stops.

During a zero-downtime update, the old and the new instance of a service run side by side. The new
instance's trial is the period for which it must serve without failing. The old instance goes
through these states:

    SERVING ── new is ready ──▸ STANDBY ── new passes its trial ──▸ FINISHING ──▸ STOPPING
      ▴                         │
      └─────── new fails ───────┘

    SERVING or STANDBY ── new cannot start beside old ──▸ LEAVING ──▸ FINISHING ──▸ STOPPING

An extra instance that a previous supervisor left behind starts in LEAVING.

- There are at most two instances. An update during an update stops the new instance first.
- If the new instance fails during its trial, subsequent requests go back to the old instance and
  are not lost.
- The old instance gets a limited time to finish its requests before it is signaled, because many
  programs exit immediately on the signal.
- An instance is signaled only a short time after traffic has moved away from it, so that it can
  accept its pending connections.
- If the two instances cannot run side by side, the old one is drained and stopped first.
- When the service is stopped, the instance that receives requests is stopped with all of its hooks.
  The other instance is signaled immediately.

supervisor/service/zero_downtime/overlap.py carries out the decisions.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import Struct

from steadlib.limits import KILL_RETRY_S

# Enough time for an instance to accept its pending connections, even on a busy machine.
ACCEPT_GRACE_S: Final = 0.5


class OldInstanceState(StrEnum):
    SERVING = "serves"  # The old instance receives the requests.
    STANDBY = "kept"  # The new instance receives the requests, and the old one is on standby.
    FINISHING = "finishing"  # The old instance is completing its in-flight requests.
    # The old instance is about to stop, and waits until traffic has moved away from it.
    LEAVING = "leaving"
    STOPPING = "stopping"  # The old instance has been sent the stop signal.


class HandoverStep(StrEnum):
    WAIT = "keep"  # There is nothing to do until the next event or deadline.
    SWITCH_TO_NEW = "give"  # Switch requests to the new instance.
    SWITCH_TO_OLD = "take"  # Switch requests back to the old instance.
    RESUME = "resume"  # Make the old instance the service's only instance again.
    LEAVE = "leave"  # Tell other hosts that the old instance is no longer serving.
    TERM = "term"  # Send the stop signal.
    KILL = "kill"


STATE_DESCRIPTIONS: Final = {
    OldInstanceState.SERVING: "is serving requests",
    OldInstanceState.STANDBY: "is on standby in case the new instance fails",
    OldInstanceState.FINISHING: "is finishing its remaining requests",
    OldInstanceState.LEAVING: "is about to stop",
    OldInstanceState.STOPPING: "has received the stop signal",
}
FALLBACK_STATES: Final = frozenset({OldInstanceState.SERVING, OldInstanceState.STANDBY})
# The states in which the operator can roll back to the old instance.
ROLLBACK_STATES: Final = FALLBACK_STATES | {OldInstanceState.FINISHING}


class NewInstance(Struct, frozen=True, kw_only=True):
    """The state of the new instance.

    `can_serve` means that it is able to serve requests, and `should_run` that the service should
    be running. `has_ended` means that it has exited or never started, and will not be started.
    `needs_old_stopped` means that it cannot start until the old instance has stopped, which other
    hosts need `propagation_s` seconds to learn. `is_held` means that a rollout has yet to approve
    its responses.
    """

    can_serve: bool
    passed_trial: bool = False
    should_run: bool = True
    has_ended: bool = False
    needs_old_stopped: bool = False
    propagation_s: float = 0.0
    is_held: bool = False


class OldInstance(Struct):
    """The state machine of the old instance.

    `drain_timeout_s` limits the wait for its last requests, and `stop_timeout_s` is the time
    between the stop signal and SIGKILL.
    """

    stop_timeout_s: float
    drain_timeout_s: float = 0.0
    state: OldInstanceState = OldInstanceState.SERVING
    deadline: float | None = None
    # True if the new instance is about to stop but is still serving.
    is_new_instance_withdrawn: bool = False

    def step(self, new: NewInstance, now: float, *, busy: bool = False) -> HandoverStep:
        """Advance the state and return the step that the caller must carry out.

        Call this repeatedly until it returns WAIT. `busy` says whether a finishing instance still
        has requests in flight.
        """
        if self.state is OldInstanceState.STOPPING:
            if self.deadline is None or now < self.deadline:
                return HandoverStep.WAIT
            self.deadline = now + KILL_RETRY_S
            return HandoverStep.KILL
        if self.state is OldInstanceState.FINISHING:
            if busy and new.should_run:
                self._clear_expired_deadline(now)
                if self.deadline is not None:
                    return HandoverStep.WAIT
            return self.stop(now)
        if self.state is OldInstanceState.LEAVING:
            self._clear_expired_deadline(now)
            if self.deadline is not None:
                return HandoverStep.WAIT
            if new.needs_old_stopped:  # New requests are waiting, as in an ordinary drain.
                self.drain_timeout_s /= 2
            return self.begin_finishing(now)
        if new.needs_old_stopped:
            self.state = OldInstanceState.LEAVING
            self.deadline = now + max(new.propagation_s, ACCEPT_GRACE_S)
            return HandoverStep.LEAVE
        if self.state is OldInstanceState.SERVING:
            return self._step_while_serving(new, now)
        return self._step_on_standby(new, now)

    def _step_while_serving(self, new: NewInstance, now: float) -> HandoverStep:
        if not new.can_serve:
            # The withdrawn instance has stopped serving, so its replacement may get the requests.
            self.is_new_instance_withdrawn = False
        is_approved = not new.is_held and not self.is_new_instance_withdrawn
        if new.should_run and new.can_serve and is_approved:
            self.state = OldInstanceState.STANDBY
            self.deadline = now + ACCEPT_GRACE_S
            return HandoverStep.SWITCH_TO_NEW
        return HandoverStep.RESUME if new.has_ended else HandoverStep.WAIT

    def _step_on_standby(self, new: NewInstance, now: float) -> HandoverStep:
        self._clear_expired_deadline(now)
        is_grace_over = self.deadline is None
        if not new.should_run:
            return self.stop(now) if is_grace_over else HandoverStep.WAIT
        if new.can_serve and new.passed_trial:
            return self.begin_finishing(now) if is_grace_over else HandoverStep.WAIT
        if not new.can_serve:
            return self.switch_back()
        return HandoverStep.WAIT

    def _clear_expired_deadline(self, now: float) -> None:
        if self.deadline is not None and now >= self.deadline:
            self.deadline = None

    def switch_back(self, *, withdraw_new_instance: bool = False) -> HandoverStep:
        """Switch requests back to the old instance.

        Set `withdraw_new_instance` if the new instance can still serve but is about to be stopped,
        as in a rollback. This keeps the next `step` from switching straight back to that instance.
        """
        self.state = OldInstanceState.SERVING
        self.deadline = None
        self.is_new_instance_withdrawn = withdraw_new_instance
        return HandoverStep.SWITCH_TO_OLD

    def begin_finishing(self, now: float) -> HandoverStep:
        self.state = OldInstanceState.FINISHING
        self.deadline = now + self.drain_timeout_s
        return HandoverStep.WAIT

    def stop(self, now: float) -> HandoverStep:
        self.state = OldInstanceState.STOPPING
        self.deadline = now + self.stop_timeout_s
        return HandoverStep.TERM
