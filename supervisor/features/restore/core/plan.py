"""Decide what a restore does with each group, or what blocks it.

A restore returns service groups to the releases and configurations that they ran at an earlier
time, the *target time*.
- An unknown state is never guessed. The group blocks the restore until the operator excludes it or
  chooses another time.
- A group that did not exist at the target time, or has no members now, is left alone. A restore
  never loads or unloads services.
- For a group without the rolling strategy, only the configuration can be restored. It is applied to
  all members at once, and only if the release has not changed.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from enum import StrEnum
from hashlib import blake2b
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from hart.ident import Ident
from hart.toml import loads
from steadlib.errors import InputError
from steadlib.limits import GROUP_CONFIG_MAX
from steadlib.listing import summarize_names
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.features.restore.core.history import GroupHistory, UnknownReason, UnknownState
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.config import read_spec_hash
from supervisor.model.groups.config_diff import values_equal
from supervisor.model.spec.spec import ServiceGroup

TimeFormatter = Callable[[float], str]


class GroupAction(StrEnum):
    """What a restore does with a group."""

    ROLLOUT = "rollout"  # The group is restored in batches.
    AT_ONCE = "at once"  # The configuration is applied to all members at once.
    UNCHANGED = "unchanged"  # The group is already in the past state.
    LEFT = "left as it is"  # The group is skipped.
    BLOCKED = "blocked"  # The group prevents the whole restore.


class CurrentGroup(Struct, frozen=True, kw_only=True):
    """The current state of a group as this host sees it.

    - `latest_rollout` is the group's latest rollout, which is *open* until it has a result.
    - `active_target` is the target of an open rollout that is not rolling back, and
      `active_target_text` is that target's configuration.
    - `delay_reason` describes the freeze or update window that delays rollouts.
    - `blocked_reason` explains why no rollout can be proposed.
    - `retained_releases` lists the releases that members keep installed or else report as missing.
    """

    group: ServiceGroup
    history: GroupHistory
    members: Sequence[GroupMember]
    latest_rollout: Rollout | None = None
    active_target: RolloutTarget | None = None
    active_target_text: str | None = None
    uses_rollouts: bool = True
    delay_reason: str = ""
    blocked_reason: str = ""
    retained_releases: Sequence[Ident] = ()

    @property
    def state(self) -> RolloutTarget:
        """The group's last good state.

        The release is None if the members run different releases and no rollout determines the
        right one.
        """
        desired = (
            self.latest_rollout.desired if self.latest_rollout is not None else RolloutTarget()
        )
        releases = {member.pkg for member in self.members if member.is_reachable}
        is_rollout_open = self.latest_rollout is not None and self.latest_rollout.open
        if len(releases) == 1 and not is_rollout_open:
            release: Ident | None = releases.pop()
        elif self.uses_rollouts:
            release = desired.release
        else:
            release = None
        return RolloutTarget(release, self.history.version_at(math.inf, desired.config))


class GroupPlan(Struct, frozen=True, kw_only=True):
    """The planned restore of one group.

    `current` is the group's current state, and `past_state` is its state at the target time, or
    None if that is unknown. `reason` explains the verdict. `joins_rollout` means that an open
    rollout already has that state as its target. `notes` holds messages for the operator.
    """

    current: CurrentGroup
    verdict: GroupAction
    past_state: RolloutTarget | None = None
    reason: str = ""
    notes: tuple[str, ...] = ()
    joins_rollout: bool = False

    @property
    def changes_group(self) -> bool:
        return self.verdict in (GroupAction.ROLLOUT, GroupAction.AT_ONCE)

    def as_blocked(self, reason: str) -> GroupPlan:
        return replace(self, verdict=GroupAction.BLOCKED, reason=reason)


def plan_group(
    current: CurrentGroup,
    past_state: RolloutTarget | UnknownState,
    format_time: TimeFormatter,
    *,
    recorded: bool,
    urgent: bool,
    ignore_quarantine: bool,
) -> GroupPlan:
    """Plan the restore of one group to a past state.

    `recorded` means that the ring was already keeping histories at the target time, so a group
    without one was not running.
    """
    if all(member.host_health is MemberHealth.DEPARTED for member in current.members):
        return GroupPlan(
            current=current,
            verdict=GroupAction.LEFT,
            reason="the group has no members now, and a restore does not load services",
        )
    if isinstance(past_state, UnknownState):
        if past_state.reason is UnknownReason.NOT_SEEN and recorded:
            return GroupPlan(
                current=current,
                verdict=GroupAction.LEFT,
                reason=(
                    "the group did not exist at that time, and a restore does not unload services"
                ),
            )
        return GroupPlan(
            current=current,
            verdict=GroupAction.BLOCKED,
            reason=explain_unknown(past_state, format_time),
        )
    current_state = current.state
    text = current.history.get_config_text(past_state.config)
    plan = GroupPlan(current=current, verdict=GroupAction.ROLLOUT, past_state=past_state)
    if parse_config(text) is None:
        return plan.as_blocked(
            f"configuration version {past_state.config} is no longer stored or cannot be read"
        )
    if (
        current.active_target is None
        and current_state.release == past_state.release
        and has_same_values(text, current.history.get_config_text(current_state.config))
    ):
        return replace(
            plan,
            verdict=GroupAction.UNCHANGED,
            notes=tuple(_describe_deviating_members(current, past_state)),
        )
    if not current.uses_rollouts:
        return _plan_without_rollout(plan, past_state)
    return _plan_rollout(plan, past_state, urgent=urgent, ignore_quarantine=ignore_quarantine)


def _plan_without_rollout(plan: GroupPlan, past_state: RolloutTarget) -> GroupPlan:
    """Complete the plan for a group that does not use the rolling strategy."""
    if plan.current.state.release != past_state.release or plan.current.active_target is not None:
        return plan.as_blocked(
            "the group does not use the rolling strategy; on each of its hosts, run: "
            f"stead svc load {past_state.release} --force"
        )
    note = (
        "the group does not use the rolling strategy, so all members get the configuration at once"
    )
    return replace(plan, verdict=GroupAction.AT_ONCE, notes=(note,))


def _plan_rollout(
    plan: GroupPlan, past_state: RolloutTarget, *, urgent: bool, ignore_quarantine: bool
) -> GroupPlan:
    """Complete the plan for a group that needs a rollout, or block it if none may start."""
    current = plan.current
    current_release = current.state.release
    has_same_target = (
        current.active_target is not None
        and current.active_target.release == past_state.release
        and has_same_values(
            current.history.get_config_text(past_state.config), current.active_target_text
        )
    )
    notes = tuple(_build_notes(current, past_state, joins_rollout=has_same_target))
    plan = replace(plan, joins_rollout=has_same_target, notes=notes)
    quarantined = (
        current.latest_rollout.find_quarantine_entry(past_state.release)
        if current.latest_rollout is not None and past_state.release != current_release
        else None
    )
    # A release's family is its `origin/name`.
    if (
        current_release is not None
        and past_state.release is not None
        and current_release.family != past_state.release.family
    ):
        return plan.as_blocked(
            "the group ran a different package; on each of its hosts, run: "
            f"stead svc load {past_state.release.family} --force"
        )
    if current.blocked_reason:
        return plan.as_blocked(current.blocked_reason)
    if quarantined is not None and not ignore_quarantine:
        return plan.as_blocked(
            f"{quarantined.release} is quarantined: {quarantined.reason}; "
            "use --despite-quarantine to restore it anyway"
        )
    if current.delay_reason and not urgent:
        return plan.as_blocked(f"{current.delay_reason}; use --now to restore anyway")
    freeze_notes = (
        [f"the restore proceeds even though {current.delay_reason}"] if current.delay_reason else []
    )
    return replace(plan, notes=(*plan.notes, *freeze_notes))


def explain_unknown(unknown: UnknownState, format_time: TimeFormatter) -> str:
    """Explain why a state is unknown, giving the nearest times outside the unknown period."""
    before = format_time(math.ceil(unknown.starts_at) - 1) if unknown.starts_at else ""
    after = format_time(math.ceil(unknown.ends_at)) if unknown.ends_at else ""
    if unknown.reason is UnknownReason.CHANGING:
        nearest_times: list[str] = []
        if before:
            nearest_times.append(f"last time before it: {before}")
        if after:
            nearest_times.append(f"first time after it: {after}")
        return "a rollout was in progress at that time; " + ", ".join(nearest_times)
    if unknown.reason is UnknownReason.MIXED:
        return "the group's members ran different releases at that time"
    if before:
        return f"the group's history has a gap until {after}"
    if after:
        return f"the group's history starts at {after}"
    return "the group's history does not cover that time"


def _build_notes(
    current: CurrentGroup, past_state: RolloutTarget, *, joins_rollout: bool
) -> Iterator[str]:
    rollout = current.latest_rollout
    if rollout is not None and rollout.open:
        if current.active_target is None:
            yield f"starts after {rollout.target} has been rolled back"
        elif joins_rollout:
            yield "a rollout to this state is already in progress"
        else:
            yield f"replaces the rollout to {rollout.target}"
    if past_state.release != current.state.release:
        if hosts_without_release := [
            member.sys.hostname
            for member in current.members
            if member.is_reachable and past_state.release in member.missing_releases
        ]:
            yield (
                f"{past_state.release} is not installed on {format_names(hosts_without_release)}: "
                "no member of this group is updated unless the depot is reachable"
            )
        if past_state.release not in current.retained_releases and not joins_rollout:
            yield (
                f"{past_state.release} is older than the releases that hosts retain: "
                "hosts that removed it must download it from the depot"
            )
    if unreachable := [
        member.sys.hostname for member in current.members if member.host_health is MemberHealth.DEAD
    ]:
        yield (
            f"the rollout will wait for unreachable hosts ({format_names(unreachable)}); "
            f"to skip one: stead rollout skip {current.group} HOST"
        )
    if rollout is None or not rollout.open:
        yield from _describe_deviating_members(current, current.state)


def _describe_deviating_members(current: CurrentGroup, state: RolloutTarget) -> Iterator[str]:
    hostnames = [
        member.sys.hostname
        for member in current.members
        if member.is_reachable and member.pkg != state.release
    ]
    if hostnames and state.release is not None:
        yield (
            f"a release other than the group's is running on {format_names(hostnames)}: "
            f"stead rollout status {current.group}"
        )


def format_names(names: Sequence[str]) -> str:
    return summarize_names(names, limit=5)


def parse_config(text: str | None) -> dict[str, Any] | None:
    """Parse a configuration, returning None if it is not retained or is invalid."""
    if text is None:
        return None
    try:
        return loads(text, thing="configuration", limit=GROUP_CONFIG_MAX)
    except InputError:
        return None


def has_same_values(first: str | None, other: str | None) -> bool:
    """Return whether two configurations are both known and have the same values and spec."""
    if read_spec_hash(first or "") != read_spec_hash(other or ""):
        return False
    table = parse_config(first)
    return table is not None and values_equal(table, parse_config(other))


def compute_digest(plans: Sequence[GroupPlan]) -> str:
    """Return a hash that changes whenever the planned actions change.

    Configuration values are excluded, because the hash could be used to guess them.
    """
    actions = [
        (
            str(plan.current.group),
            str(plan.current.state),
            str(plan.current.active_target),
            str(plan.past_state),
            str(plan.verdict),
        )
        for plan in plans
        if plan.changes_group
    ]
    return blake2b(repr(sorted(actions)).encode(), digest_size=8).hexdigest()
