"""The inputs and the result of a member's decision in a rollout (see decide.py)."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import Struct

from hart.ident import Ident
from steadlib.limits import ROLLOUT_MIN_PASSED_CHECKS
from supervisor.cluster.rollout.core.document import Result
from supervisor.cluster.rollout.core.steps import LocalState
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.messages import MemberId
from supervisor.model.spec.update_policy import Policy
from supervisor.model.traffic.tally import Tally


class RolloutAction(StrEnum):
    """A member's next action.

    If a step has the same name as the action, the driver writes that step to disk, publishes it and
    calls `decide` again.
    """

    WAIT = "wait"
    ACKNOWLEDGE = "acknowledge"  # Follow the current revision.
    PREPARE = "prepare"
    PREPARED = "prepared"
    BEGIN = "begin"  # Begin this member's turn.
    SWITCH = "switch"  # Switch to the target.
    DONE = "done"
    FAIL = "fail"  # Record that the turn failed. The member then switches back to the base.
    SWITCH_BACK = "return"  # Switch back to the base.
    FAILED = "failed"  # Record that the member has switched back after a failure.
    FAIL_AND_STAY = "fail and stay"  # Keep the target, because the base has never been healthy.
    REFUSE = "refuse"  # The target cannot be prepared. The service is unchanged.
    # Report that an earlier rollout's release has failed on this host.
    REPORT_FAILED_RELEASE = "blame"
    FAIL_AFTERWARDS = "sicken"  # Report a failure that occurred after the turn had finished.
    STOP = "stop"  # Give up the turn, because the rollout is rolling back.
    REVERT = "revert"  # Begin switching back as part of the group's rollback.
    REVERTED = "reverted"
    WITHDRAW = "leave"  # Take no further part in the rollout.
    # Leave the rollout after having been out of the ring since the proposal.
    WITHDRAW_AFTER_ABSENCE = "stand out"
    # Switch to the desired state while outside the rollout and receiving no traffic.
    CATCH_UP = "align"
    CLOSE = "close"  # Record the rollout's result.
    SKIP = "skip"  # Record that the rollout continues without a member.
    ALARM = "alarm"  # Record that an alarm fired.
    PAUSE = "pause"  # Record that the rollout is paused.
    REORDER = "reorder"  # Record that a member moves to the front or to `position`.
    HAND_OVER = "hand over"  # Replace a roster that has no members left with the current members.
    # Propose the desired state again, because this member serves a different state and needs a
    # turn.
    FOLLOW_UP = "follow up"


# The actions with which a member that has not completed its turn blames a release.
BLAMING_ACTIONS: Final = frozenset(
    {RolloutAction.FAIL, RolloutAction.REFUSE, RolloutAction.REPORT_FAILED_RELEASE}
)


class RolloutDecision(Struct, frozen=True):
    """An action, its reason and its arguments.

    `member` is the member to skip or to move, and `also_skipped` lists further members to skip
    with their reasons. `state` is the state to prepare. `out_of_rotation` means that the
    service receives no traffic in the meantime. `result` is the result to close the rollout with;
    a handover uses it only if no member can take over.
    """

    action: RolloutAction
    reason: str
    member: MemberId | None = None
    position: int | None = None
    also_skipped: tuple[tuple[MemberId, str], ...] = ()
    result: Result = Result.OPEN
    state: RolloutTarget | None = None
    out_of_rotation: bool = False


class MemberInputs(Struct, frozen=True, kw_only=True):
    """The local member's own state, as input to `decide`. Times are in seconds.

    - `running_state` is the state that the service runs or is being switched to.
    - `failure_reason` describes what has failed since the active step began or finished.
    - `served_s` is how long the service has served continuously in exactly the state
      `running_state`.
    - `passed_checks` counts the health checks passed in that time, or is None without a health
      check.
    - `warmed_s` is the warm-up time that the current instance has completed since the step began.
    - `held_s` is how long the new instance has served a part of the requests in a traffic check.
      `traffic_wait` describes that check until it has finished. `lacks_baseline` means that it is
      still measuring the old instance, and `is_checking_traffic` that it has reached the new one.
    - `active_s` is how long the step has been active in this process, excluding stalls.
    - `disk_error` describes a disk error.
    - `turn_blocked_reason` is the reason why no turn may begin (a deployment window, a freeze, an
      alarm or an unreachable load balancer).
    - `client_wait_reason` names the clients that must restart first, because they may not know the
      addresses of the members that have been updated.
    - `balancer_error` is the reason why the load balancer cannot tell whether the service receives
      requests. The turn lasts until it can, regardless of the deadline.
    - `requested_preparation` is the state that is being or has been prepared, and
      `is_preparation_done` means that preparation is complete.
    - `preparation_error` is the reason why preparation can never succeed.
    - `wait_reason` describes what the member is waiting for.
    """

    id: MemberId
    local_state: LocalState
    running_state: RolloutTarget
    serving: bool = False
    served_s: float = 0.0
    warmed_s: float = 0.0
    held_s: float = 0.0
    traffic_wait: str = ""
    traffic: Tally | None = None
    lacks_baseline: bool = False
    is_checking_traffic: bool = False
    passed_checks: int | None = None
    active_s: float = 0.0
    failure_reason: str = ""
    requested_preparation: RolloutTarget | None = None
    is_preparation_done: bool = False
    preparation_error: str = ""
    wait_reason: str = ""
    disk_error: str = ""
    # The generation (a counter that increases when a supervisor restarts) since which the member
    # has been in the ring continuously, or 0 if it never left.
    membership_epoch: int = 0
    should_run: bool = True  # Whether the service should run on this host.
    # Whether the service follows the desired state without a turn. This applies in a fleet if the
    # service is stopped or is a job, or will be in that state.
    needs_no_turn: bool = False
    out_of_rotation: bool = False  # Whether the service receives no traffic, even if it can serve.
    is_base_installed: bool = True  # Whether the base is on this host's disk.
    # Why this host rejects the target (its spec names another package or release).
    spec_mismatch_reason: str = ""
    # Why this host does not follow its group (its spec's strategy or ident).
    opt_out_reason: str = ""
    turn_blocked_reason: str = ""
    client_wait_reason: str = ""
    balancer_error: str = ""
    wall_s: float = 0.0  # The current Unix time.
    # Whether a load balancer considers the service unhealthy.
    is_rejected_by_balancer: bool = False
    # Whether the target has an init or release hook, which one member runs before the others begin.
    has_migration_hooks: bool = False
    started_release: Ident | None = None  # The release of the newest process, if it is running.
    has_served: bool = True  # Whether the service has ever been healthy on this host, in any state.
    is_failing: bool = False  # Whether the service has stopped working and has not recovered.
    is_leader: bool = False
    # Whether a new instance could start beside the present one now. This is measured only while the
    # member waits for its turn in an overlapping rollout.
    can_overlap: bool = False
    has_old_instance: bool = False  # Whether the replaced instance could take the requests back.
    is_waiting_for_data: bool = False  # Whether the service must not start with the data it has.
    # The group's other serving members. This is empty once the service has been healthy here.
    serving_peers: frozenset[MemberId] = frozenset()
    # Whether the old and the new instance were both lost, as in a reboot, while the old one was
    # still serving, and the old one is not back yet.
    is_restarting_base: bool = False
    # Whether the process just stalled, so its view of other members may be stale.
    has_just_resumed: bool = False

    @property
    def carries_load(self) -> bool:
        """Whether the service handles its share of the load.

        Other members do not begin a turn while this is false for too many members.
        """
        return self.serving and not self.is_rejected_by_balancer

    def has_passed_health_period(self, policy: Policy) -> bool:
        """Return whether the service has been healthy for the whole health-check period."""
        # At 0 seconds, the old process may still be the one that is serving.
        required_s = policy.subtract_warm_up(self.warmed_s) - self.held_s
        has_served_long_enough = self.served_s > 0 and self.served_s >= required_s
        has_enough_checks = (
            self.passed_checks is None or self.passed_checks >= ROLLOUT_MIN_PASSED_CHECKS
        )
        is_checked = has_enough_checks and not self.traffic_wait
        return self.serving and has_served_long_enough and is_checked
