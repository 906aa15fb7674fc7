"""Choose the member that polls a channel, and decide when to start a rollout.

A channel's head is the release that it currently offers. channel_poller.py does the polling.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec import Struct

from hart.ident import Ident
from hart.version import ident_key
from supervisor.cluster.rollout.core.document import Mode, Rollout
from supervisor.cluster.rollout.core.fleet_mark import RESULTS
from supervisor.model.groups.census import GroupMember
from supervisor.model.spec.spec import Condition, ServiceSpec, Strategy


def choose_polling_member(
    members: Sequence[GroupMember], leader: str, at_risk: Collection[str] = ()
) -> str:
    """Return the ID of the member that polls the depot.

    This is the group's leader, or otherwise the first of the reachable `members`. Members at risk
    of termination come last. If a member has published that it cannot reach the depot, the next one
    takes over.
    """
    rolling = [member for member in members if member.strategy == Strategy.ROLLING]
    eligible = [member.sys.member_id for member in rolling if not member.depot_unreachable]
    if not eligible:
        eligible = [member.sys.member_id for member in rolling]
    if leader in eligible:
        return leader
    return min(eligible, key=lambda member: member in at_risk, default="")


def describe_channel_conflict(members: Sequence[GroupMember]) -> str:
    """Describe the conflict if members follow different channels, or return "".

    This happens while the channel is changed host by host. The group follows no channel in the
    meantime.
    """
    host_by_channel = {
        member.followed_channel: member.sys.hostname
        for member in members
        if member.followed_channel
    }
    if len(host_by_channel) <= 1:
        return ""
    examples = ", ".join(f"{host} {channel}" for channel, host in host_by_channel.items())
    return f"the group's members follow different channels: {examples}"


class ChannelVerdict(Struct, frozen=True):
    """The decision about a channel's head.

    `target` is None if there is nothing to roll out. If `is_held_back` is true, `reason` tells the
    user why a new release is not rolled out automatically.
    """

    target: Ident | None
    reason: str
    is_held_back: bool = False
    # Whether the target is the release from before the current rollout. Deployment windows and
    # freezes do not delay such a rollback.
    is_rollback: bool = False
    retry_later: bool = False  # Whether to evaluate the same head again at the next poll.


def evaluate_channel_head(
    previous: Rollout | None,
    base: Ident | None,
    head: Ident | None,
    spec: ServiceSpec,
    *,
    has_moved: bool = False,
    is_rolling_back: bool = False,
) -> ChannelVerdict:
    """Decide whether a channel's head starts a rollout.

    `base` is the group's last good release. `has_moved` means that the head has changed since the
    last poll. `is_rolling_back` means that the previous rollout, `previous`, is rolling back and
    must finish first.

    Only a new head starts a rollout, so a release chosen by an operator stays until the channel
    moves. If the policy requires approval, an operator must start each new release. Returning to
    the previous release during a rollout needs no approval.
    """
    condition = spec.condition
    channel = spec.channel
    if previous is not None and previous.open and previous.mode is Mode.PAUSED:
        return ChannelVerdict(
            None,
            f"updates from channel {channel} are on hold while the rollout is paused: "
            f"{previous.command_reason}",
            is_held_back=True,
            retry_later=True,
        )
    if previous is not None and is_rolling_back:
        return ChannelVerdict(
            None,
            f"updates from channel {channel} resume after {previous.target} has been rolled back",
            is_held_back=True,
            retry_later=True,
        )
    mark = previous.settled_mark if previous is not None else None
    if previous is not None and previous.roster and mark and mark.state in RESULTS:
        return ChannelVerdict(
            None,
            f"updates from channel {channel} resume after the change of the fleet file",
            retry_later=True,
        )
    intended_release = _get_intended_release(previous) or base
    if head is None:
        return ChannelVerdict(None, f"{spec.ident} is not in channel {channel}", is_held_back=True)
    if head == intended_release:
        return ChannelVerdict(
            None, f"the group's desired release is the latest in channel {channel}"
        )
    if previous is not None and (quarantined := previous.find_quarantine_entry(head)) is not None:
        return ChannelVerdict(
            None,
            f"{head} is quarantined until channel {channel} has a different release: "
            f"{quarantined.reason}",
            is_held_back=True,
        )
    if (
        condition is Condition.LATEST
        and intended_release is not None
        and ident_key(head) < ident_key(intended_release)
    ):
        return ChannelVerdict(
            None,
            f"channel {channel} has the older release {head}, which the update condition 'latest' "
            "ignores",
            is_held_back=True,
        )
    is_rollback = previous is not None and previous.open and head == previous.base.release
    if spec.policy.approve and not is_rollback:
        start_command = f"stead rollout start {spec.service_group} --release {head}"
        return ChannelVerdict(
            None,
            f"channel {channel} has {head}, which requires manual approval: {start_command}",
            is_held_back=True,
        )
    if previous is not None and not has_moved and head == previous.handled_head:
        advice = f"to follow the channel again: stead rollout start {spec.service_group}"
        return ChannelVerdict(
            None,
            f"channel {channel} still has {head}, but the group has since been moved to "
            f"{intended_release}; {advice}",
            is_held_back=True,
        )
    return ChannelVerdict(head, f"channel {channel} has {head}", is_rollback=is_rollback)


def _get_intended_release(rollout: Rollout | None) -> Ident | None:
    """Return the release that the group is moving to, or the one that it should be running."""
    if rollout is None:
        return None
    return rollout.target.release if rollout.open else rollout.desired.release
