"""Requests and replies for `stead rollout`.

A rollout updates the members of a service group in health-checked batches. In all of these
messages, `by` is the user who acted, `operator_reason` (sent as "why") is that user's reason, and
`reason` (sent as "because") is Stead's explanation of a state. `from_` and `to` describe the
release and configuration before and after the rollout. The tags keep "deploy", the former name of
`stead rollout`.
"""

from enum import StrEnum
from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType, field

from supervisor.base.control.messages import Duration, GroupRequest, OperatorRole, Request, Revision
from supervisor.base.control.progress import TrafficSummary


class RolloutState(StrEnum):
    """The states of a rollout. Replies carry them as `str`, because a newer host may add some."""

    PREPARING = "preparing"
    ROLLING = "rolling"
    PAUSED = "paused"
    HALTED = "halted"
    ROLLING_BACK = "turning back"
    DONE = "done"
    ROLLED_BACK = "rolled back"
    ABORTED = "aborted"
    SUPERSEDED = "superseded"
    FAILED = "failed"


class MemberProgress(Struct, kw_only=True):
    """The progress of one member in a rollout."""

    # The member's position in the update order.
    position: int | None = field(name="turn", default=None)
    host: str
    member: str = ""  # The member ID.
    step: str
    running_description: str = field(name="has")  # A description of what the member is running.
    # Whether the member is serving, or None if it is unreachable.
    is_serving: bool | None = field(name="serves")
    # "yes" if the host is reachable, and otherwise its state, such as "dead".
    reachability: str = field(name="heard")
    reason: str = field(name="because")


class RolloutFailure(Struct):
    """The cause of a rollback. `host` is empty if it is a command or an alarm."""

    host: str
    reason: str = field(name="because")


class Quarantine(Struct):
    """A release that was rolled back, and that the channel therefore cannot deploy again."""

    release: str
    reason: str = field(name="because")
    at: str


class RolloutStatus(Struct, kw_only=True):
    """The status of a group's latest rollout.

    If there has been no rollout, `rollout_id` is empty and some fields are UNSET. `to`, `from_` and
    `desired` are human-readable descriptions. Programs should use `from_release`, `desired_release`
    and `is_manual_rollback`, where an empty string means no release.
    """

    group: str
    rollout_id: str = field(name="change", default="")  # The ID of the rollout.
    revision: int | UnsetType = UNSET  # The number of the latest write to the rollout's record.
    attempt: int | UnsetType = UNSET
    result: str  # The state of the rollout (see RolloutState).
    is_unfinished: bool = field(name="open", default=False)  # Whether the rollout is unfinished.
    reason: str = field(name="because", default="")
    blocked_by: str | UnsetType | None = UNSET  # The host for which the rollout is waiting.
    # Whether the host in `blocked_by` can be skipped (see RolloutEvent).
    can_skip: bool | UnsetType = UNSET
    to: str = ""
    from_: str | UnsetType = field(name="from", default=UNSET)
    desired: str | UnsetType = UNSET
    policy: str | UnsetType = UNSET
    by: str = ""
    operator_reason: str | UnsetType = field(name="why", default=UNSET)
    # The reason given with the latest command, such as a pause.
    last_command_reason: str | UnsetType = field(name="said", default=UNSET)
    at: str | None = None  # The start time.
    ended: str | UnsetType | None = UNSET
    quarantine: list[Quarantine] = []
    # A description of the freeze that blocks rollouts.
    freeze_description: str | None = field(name="frozen", default=None)
    alarms: str | None = None
    channel_delay_reason: str | None = field(name="channel", default=None)
    # The reason for the responding host's latest decision.
    local_reason: str | None = field(name="here", default=None)
    error: str | None = field(name="trouble", default=None)  # An error message.
    strategy: str | None = None  # The group's update strategy.
    # A release in the channel that is available as an update.
    available_release: str | None = field(name="available", default=None)
    next: str | None = None  # A suggested command.
    failure: RolloutFailure | UnsetType = UNSET
    traffic: TrafficSummary | UnsetType = UNSET
    rows: list[MemberProgress] = []
    from_release: str | None = None
    desired_release: str | None = None
    is_manual_rollback: bool | None = None  # Whether the operator reverted a finished rollout.


class RolloutSummary(Struct, kw_only=True):
    group: str
    members: int
    serving: int
    result: str
    to: str
    blocked_by: str | None
    can_skip: bool | UnsetType = UNSET
    reason: str = field(name="because")
    available_release: str | None = field(name="available", default=None)


class RolloutList(Struct):
    groups: list[RolloutSummary]
    frozen: str


class HostOutcome(Struct):
    host: str
    step: str
    reason: str = field(name="because")


class PastRollout(Struct, kw_only=True):
    rollout_id: str = field(name="change")
    revision: int
    result: str
    to: str
    from_: str = field(name="from")
    by: str
    operator_reason: str = field(name="why")
    at: str
    ended: str
    reason: str = field(name="because")
    members: str
    hosts: list[HostOutcome]


class RolloutHistory(Struct):
    group: str
    rows: list[PastRollout]


class FreezeStatus(Struct):
    group: str | None
    frozen: str | None


class ListRollouts(Request[RolloutList], tag="deploy status"):
    required_role = OperatorRole.VIEW


class GetRollout(GroupRequest[RolloutStatus], tag="deploy status"):
    required_role = OperatorRole.VIEW


class GetRolloutHistory(GroupRequest[RolloutHistory], tag="deploy history"):
    required_role = OperatorRole.VIEW


class RolloutCommand[Reply](GroupRequest[Reply], kw_only=True):
    required_role = OperatorRole.OPERATE
    why: str = ""
    wait_s: Duration = 0
    awaits_trial: bool = False  # Whether to watch the members for failures after a rollback.
    # If set, refuse unless this is the ID of the group's last rollout. "" stands for no rollout.
    expected_rollout: str | UnsetType = UNSET


class RolloutProposal[Reply](RolloutCommand[Reply], kw_only=True):
    release: str = ""
    channel: str | None = None
    config: Revision | None = None
    body: bytes | None = None  # Configuration as TOML.
    policy: dict[str, object] | None = None  # Options as in a spec file, such as `max_unavailable`.


class StartRollout(RolloutProposal[RolloutStatus], tag="deploy start"):
    replace: bool = False
    now: bool = False  # Ignore update windows and freezes.
    despite: bool = False  # Accept a release that is in quarantine.
    # Whether the target becomes the last good state at once, which rules out a rollback.
    settled: bool = False


class PauseRollout(RolloutCommand[RolloutStatus], tag="deploy pause"):
    pass


class ResumeRollout(RolloutCommand[RolloutStatus], tag="deploy resume"):
    pass


class AbortRollout(RolloutCommand[RolloutStatus], tag="deploy abort"):
    pass


class RetryRollout(RolloutCommand[RolloutStatus], tag="deploy retry"):
    pass


class RollBack(RolloutCommand[RolloutStatus], tag="deploy rollback"):
    policy: dict[str, object] | None = None


class SkipHost(RolloutCommand[RolloutStatus], tag="deploy skip"):
    host: str


class IgnoreLostMembers(Request[None], tag="deploy ignore lost"):
    """Store the groups' configuration on this host as if these members had left the ring.

    Unlike a departure, this can be undone, by sending the request without members. It also ends
    when the supervisor restarts.
    """

    required_role = OperatorRole.ADMINISTER
    groups: list[str]
    members: list[str]


class FreezeRollouts(Request[FreezeStatus], tag="deploy hold"):
    required_role = OperatorRole.OPERATE
    group: str | None = None  # None means all groups.
    until: Annotated[float, Meta(ge=0, lt=1e11)] = 0  # Unix time; 0 means indefinitely.
    operator_reason: str = field(name="why", default="")


class UnfreezeRollouts(Request[FreezeStatus], tag="deploy lift"):
    required_role = OperatorRole.OPERATE
    group: str | None = None
    operator_reason: str = field(name="why", default="")
    # If set, refuse unless this is the freeze's description, as in `RolloutStatus`.
    expected_freeze: str | UnsetType = UNSET
