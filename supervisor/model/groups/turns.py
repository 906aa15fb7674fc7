"""Decide when a member may restart, so that its group stays within `max-unavailable`.

There is no lock. Each member publishes a round number and a step (`TurnReport`):

1. A member that wants a turn increments its round and waits. Waiting members are ordered by round,
   and then by ID.
2. Every other member acknowledges by raising its own round. Rounds never decrease, so that member
   can no longer queue ahead of the waiting one. Only the earliest round with a waiting member is
   acknowledged, so requests that arrive in the meantime share the next round.
3. The waiting member counts the others that are, or may be, down for a restart. This includes those
   that are ahead of it or have not acknowledged. It begins if fewer than `max-unavailable` remain.
4. The turn ends when the member has been healthy for the policy's health-check period. A member
   that does not recover keeps its turn, which stops a bad change from spreading.

A stale report only overstates the count, so the limit holds in a partition. Members that are down
for other reasons do not use up the limit as long as half of the others keep serving.

A failover, which replaces a lost member in the service's files, does not wait for that half. A lost
host looks like a partition, so both sides may then restart, and only FAILOVER_STAGGER_S parts them.

A rollout orders its own turns (see rollout/core/decide.py) and has priority. Its member announces
the step ROLLOUT, waiting members give up their places, and it begins once no other turn is left.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from enum import Enum, auto
from math import inf
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import Census, GroupMember, TurnReport, TurnStep
from supervisor.model.groups.unhealthy_restart import TRANSITIONAL_STATES
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.spec.update_policy import Policy

# How long members yield to a rollout after one of its turns. This bridges the gap to its next turn,
# in which a new round would cost one write on every member.
ROLLOUT_GAP_S: Final = 5.0
FAILOVER_STAGGER_S: Final = 30.0
HELD_STEPS: Final = frozenset({TurnStep.ACTIVE, TurnStep.FAILED})


class RolloutRole(Enum):
    """A member's part in the rollout of its group."""

    NONE = auto()  # No rollout is open.
    IDLE = auto()
    DUE = auto()  # The rollout allows this member to switch.
    SWITCHING = auto()


class TurnInputs(Struct, frozen=True, kw_only=True):
    """The local member's situation. `members` is the whole group, and may include this member."""

    member_id: str
    members: Sequence[GroupMember]
    rebooting: Sequence[GroupMember] = ()  # See `Census.rebooting`.
    inactive: Sequence[GroupMember] = ()  # See `Census.inactive`.
    is_cluster: bool = False  # Whether it is a rolling group whose templates name its peers.
    policy: Policy
    now: float
    electors: Sequence[str] = ()  # If there are any, other lost hosts count as replaced.
    wants_turn: bool = False
    failover_since: float = inf  # The time since which it wants the turn for a failover.
    is_reserved: bool = False  # Whether it wants the turn for a reboot that has yet to begin.
    is_healthy: bool = True  # Whether it serves with its latest files, also at its load balancers.
    has_failed: bool = False
    is_group_known: bool = True  # False while a new supervisor has not reached its former peers.
    exclusion_reason: str = ""  # Why the other members do not see this one's requests.
    rollout: RolloutRole = RolloutRole.NONE


class TurnState(Struct, frozen=True, kw_only=True):
    """The local member's published report, and what it remembers between decisions.

    `wait_reason` says what delays the turn that the member or its rollout wants. `uncertain_until`
    maps each member that is unreachable or awaits its load balancer to the time after which a
    restart no longer explains that. `rebooting_until` does the same for rebooting members.
    """

    report: TurnReport = field(default_factory=TurnReport)
    wait_reason: str = ""
    began_at: float = 0.0
    healthy_since: float | None = None
    yields_until: float = -inf
    uncertain_until: Mapping[str, float] = field(default_factory=dict)
    rebooting_until: Mapping[str, float] = field(default_factory=dict)


def has_news(state: TurnState, census: Census, group: str) -> bool:
    """Return whether a member that wants no turn must decide again.

    Unlike `advance`, this does not read every member of the group.
    """
    if census.highest_rounds.get(group, 0) > state.report.round:
        return True
    rebooting = {member.sys.member_id for member in census.rebooting if str(member.group) == group}
    if rebooting != state.rebooting_until.keys():
        return True
    indexes = (census.index_of(group, member_id) for member_id in state.uncertain_until)
    members = census.members(group)
    return not all(index is not None and _is_uncertain(members[index]) for index in indexes)


def advance(state: TurnState, inputs: TurnInputs) -> TurnState:
    """Return the member's next state. It may restart while it holds a turn."""
    others = [
        member
        for member in inputs.members
        if (member.host_health is not MemberHealth.DEPARTED or _has_shut_down_in_turn(member))
        and member.sys.member_id != inputs.member_id
    ]
    deadline = inputs.now + inputs.policy.deadline_s
    rebooting = {member.sys.member_id: _as_starting(member) for member in inputs.rebooting}
    state = replace(
        state,
        wait_reason="",
        uncertain_until=_track_uncertain(state, inputs, others),
        rebooting_until={key: state.rebooting_until.get(key, deadline) for key in rebooting},
    )
    others = [
        member
        for member in others
        if member.host_health is not MemberHealth.DEPARTED
        or inputs.now < state.uncertain_until[member.sys.member_id]
    ]
    others += [rebooting[key] for key, until in state.rebooting_until.items() if inputs.now < until]
    if state.report.step in HELD_STEPS:
        state = _continue_turn(state, inputs, is_alone=not others)
    if state.report.step in HELD_STEPS:
        return _acknowledge(state, others, state.report.step)
    if inputs.rollout in (RolloutRole.DUE, RolloutRole.SWITCHING):
        state = _acknowledge(state, others, TurnStep.ROLLOUT)
        blocker = inputs.exclusion_reason or _find_rollout_blocker(state, others)
        return replace(state, wait_reason=blocker)
    if not inputs.wants_turn:
        return _acknowledge(state, others, TurnStep.IDLE)
    if inputs.exclusion_reason:  # It takes a place in the queue once the others can see it.
        state = _acknowledge(state, others, TurnStep.IDLE)
        return replace(state, wait_reason=inputs.exclusion_reason)
    return _request_turn(state, inputs, others)


def _has_shut_down_in_turn(member: GroupMember) -> bool:
    """Return whether a departed member stopped in its turn, as it does for a planned reboot.

    It counts as restarting until the deadline, and then as departed. A failed member has no process
    to stop, so its host can depart before it has published the state DOWN.
    """
    if member.is_removed:
        return False  # It will not return.
    if _get_step(member) is TurnStep.FAILED:
        return True
    return _get_step(member) in HELD_STEPS and member.state == ServiceState.DOWN


def _as_starting(member: GroupMember) -> GroupMember:
    """Return a rebooting member as one that is starting. It keeps a turn, but not a request."""
    turn = member.turn if _get_step(member) in (*HELD_STEPS, TurnStep.ROLLOUT) else None
    return dataclasses.replace(
        member, serving=False, state=ServiceState.STARTING, failure=None, turn=turn
    )


def _is_uncertain(member: GroupMember) -> bool:
    """Return whether a member may be restarting, or may be down for another reason."""
    return member.awaits_balancer or not member.is_reachable


def _track_uncertain(
    state: TurnState, inputs: TurnInputs, others: Sequence[GroupMember]
) -> dict[str, float]:
    """Return the time until which each uncertain member counts as restarting.

    An unreachable member that was idle in the current round cannot have begun a turn, because that
    takes an acknowledgement from this member. The turns of a rollout need no acknowledgement.
    """
    uncertain_until = {}
    for member in others:
        if _is_uncertain(member):
            was_idle = member.turn is None or (
                member.turn.step is TurnStep.IDLE and member.turn.round >= state.report.round
            )
            is_idle = was_idle and not member.is_reachable and inputs.rollout is RolloutRole.NONE
            uncertain_until[member.sys.member_id] = state.uncertain_until.get(
                member.sys.member_id, -inf if is_idle else inputs.now + inputs.policy.deadline_s
            )
    return uncertain_until


def _acknowledge(state: TurnState, others: Sequence[GroupMember], step: TurnStep) -> TurnState:
    """Raise the member's round to the current one, and set a step other than WAITING."""
    reports = [member.turn for member in others if member.turn and member.is_reachable]
    requested = [report.round for report in reports if report.step is TurnStep.WAITING]
    acknowledged = [report.round for report in reports if report.step is not TurnStep.WAITING]
    current_round = max(state.report.round, min(requested, default=0), *acknowledged)
    return replace(state, report=TurnReport(current_round, step))


def _continue_turn(state: TurnState, inputs: TurnInputs, *, is_alone: bool) -> TurnState:
    """End the member's turn once it has been healthy for long enough, or mark it as failed."""
    step, now = state.report.step, inputs.now
    healthy_since = None
    if inputs.is_healthy and not inputs.wants_turn:
        healthy_since = now if state.healthy_since is None else state.healthy_since
        if is_alone or now - healthy_since >= inputs.policy.min_healthy_s:
            step = TurnStep.IDLE
    elif inputs.is_healthy and inputs.is_reserved:
        state = replace(state, began_at=now)  # It is waiting for the host's other services.
    elif inputs.has_failed or now - state.began_at >= inputs.policy.deadline_s:
        step = TurnStep.FAILED
    if step is TurnStep.FAILED and inputs.rollout in (RolloutRole.DUE, RolloutRole.SWITCHING):
        step = TurnStep.IDLE  # The rollout takes over, and may repair the member.
    return replace(
        state,
        report=TurnReport(state.report.round, step),
        healthy_since=healthy_since,
        wait_reason="this host is finishing its previous turn" if step in HELD_STEPS else "",
    )


def _request_turn(state: TurnState, inputs: TurnInputs, others: Sequence[GroupMember]) -> TurnState:
    """Queue for a turn, and begin it if the group can spare this member."""
    updating = [
        member.sys.hostname
        for member in others
        if _get_step(member) is TurnStep.ROLLOUT and member.is_reachable
    ]
    if updating:
        state = replace(state, yields_until=inputs.now + ROLLOUT_GAP_S)
    if inputs.now < state.yields_until:
        state = _acknowledge(state, others, TurnStep.IDLE)
        reason = f"a rollout is updating {updating[0]}" if updating else "a rollout is in progress"
        return replace(state, wait_reason=reason)
    if state.report.step is not TurnStep.WAITING:
        state = _acknowledge(state, others, TurnStep.IDLE)
        state = replace(state, report=TurnReport(state.report.round + 1, TurnStep.WAITING))
    if wait_reason := _find_turn_blocker(state, inputs, others) or _find_quorum_blocker(inputs):
        return replace(state, wait_reason=wait_reason)
    report = TurnReport(state.report.round, TurnStep.ACTIVE)
    return replace(state, report=report, began_at=inputs.now, healthy_since=None)


def _find_turn_blocker(state: TurnState, inputs: TurnInputs, others: Sequence[GroupMember]) -> str:
    """Name a member that keeps this waiting member from beginning, or return ""."""
    if not inputs.is_group_known:
        return "no other host has responded since this supervisor started"
    restarting, ahead, down = [], [], []
    for member in others:
        name = member.sys.hostname
        is_uncertain = inputs.now < state.uncertain_until.get(member.sys.member_id, -inf)
        if is_uncertain and member.is_reachable:
            restarting.append(f"{name} is not healthy at its load balancer")
        elif is_uncertain and inputs.now < inputs.failover_since + FAILOVER_STAGGER_S:
            restarting.append(f"{name} is unreachable and may be restarting")
        elif not member.is_reachable:
            down.append(f"{name} is unreachable")
        elif activity := _describe_restart(member):
            restarting.append(f"{name} {activity}")
        elif _is_ahead(member, state.report, inputs.member_id):
            ahead.append(f"{name} is ahead in the queue")
        elif member.turn is not None and member.turn.round < state.report.round:
            ahead.append(f"{name} has not acknowledged the request yet")
        elif not member.serving or member.awaits_balancer:
            down.append(f"{name} is not serving")
    limit = inputs.policy.max_unavailable.count_for_group(len(others) + 1)
    disrupted = restarting + ahead
    if len(disrupted) >= limit:
        return f"{disrupted[0]}, and at most {limit} may be unavailable"
    unavailable_count = len(disrupted) + len(down)
    if unavailable_count < limit or 2 * unavailable_count <= len(others):
        return ""
    return _find_minority_blocker(inputs, others, down[0])


def are_most_others_down(members: Sequence[GroupMember], member_id: str) -> bool:
    """Return whether more than half of the other members are down, other than for a restart."""
    others = [
        member
        for member in members
        if member.host_health is not MemberHealth.DEPARTED and member.sys.member_id != member_id
    ]
    down_count = sum(
        _is_uncertain(member) or not member.serving
        for member in others
        if not member.is_reachable or not _describe_restart(member)
    )
    return 2 * down_count > len(others)


def _find_quorum_blocker(inputs: TurnInputs) -> str:
    """Name a member without which an operator's restart would cost a cluster its majority."""
    if not (inputs.is_cluster and inputs.is_reserved) or inputs.failover_since != inf:
        return ""
    others = [
        member
        for member in (*inputs.members, *inputs.inactive)
        if member.sys.member_id != inputs.member_id and not member.is_removed
        if member.is_reachable or not inputs.electors or member.sys.member_id in inputs.electors
    ]
    down = [member for member in others if not (member.serving and member.is_reachable)]
    if not down or 2 * (len(others) - len(down)) > len(others) + 1:
        return ""
    return f"{down[0].sys.hostname} is not serving, and the cluster must keep a majority"


def _find_minority_blocker(inputs: TurnInputs, others: Sequence[GroupMember], outage: str) -> str:
    """Return why a member must wait while most of the others are down, or "" if it need not."""
    if inputs.failover_since == inf:
        return f"{outage}, and at least half of the other hosts must be serving"
    if inputs.now < inputs.failover_since + FAILOVER_STAGGER_S:
        for member in others:
            if not member.is_reachable and member.sys.member_id < inputs.member_id:
                return f"{member.sys.hostname} is unreachable and may be restarting"
    return ""


def _is_ahead(member: GroupMember, own_report: TurnReport, own_id: str) -> bool:
    return (
        member.turn is not None
        and member.turn.step is TurnStep.WAITING
        and (member.turn.round, member.sys.member_id) < (own_report.round, own_id)
    )


def _describe_restart(member: GroupMember) -> str:
    """Describe the restart that a reachable member is going through, or return ""."""
    step = _get_step(member)
    if step is TurnStep.FAILED:
        return "has not recovered from its restart"
    # The state covers restarts by the operator, and reboots.
    is_starting_or_stopping = member.state in TRANSITIONAL_STATES and member.failure is None
    if step is TurnStep.ACTIVE or is_starting_or_stopping:
        return "is restarting"
    return ""


def _find_rollout_blocker(state: TurnState, others: Sequence[GroupMember]) -> str:
    """Name a member that has or could begin a turn outside the rollout, or return "".

    The rollout itself accounts for members that are unreachable or have failed, but it leaves out
    those that have stopped for a reboot.
    """
    for member in others:
        has_shut_down = member.host_health is MemberHealth.DEPARTED
        is_rebooting = has_shut_down or member.sys.member_id in state.rebooting_until
        if is_rebooting and _get_step(member) is TurnStep.ACTIVE:
            return f"{member.sys.hostname} is rebooting"
        if member.turn is None or not member.is_reachable:
            continue
        if member.turn.step is TurnStep.ACTIVE:
            return f"{member.sys.hostname} is restarting"
        if member.turn.step is TurnStep.WAITING or member.turn.round < state.report.round:
            return f"{member.sys.hostname} may be about to restart"
    return ""


def _get_step(member: GroupMember) -> TurnStep:
    return TurnStep.IDLE if member.turn is None else member.turn.step
