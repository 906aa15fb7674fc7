"""Handle `stead simulate`."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Final

from msgspec import UNSET, structs

from steadlib.errors import FormatError, NotFoundError
from supervisor.api.commands.configuration.config import format_author, resolve_policy
from supervisor.api.commands.deploy_view import resolve_known_group
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.rollouts.deploy_request import resolve_release
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.proposal import RolloutCandidate
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.freeze import describe_freeze
from supervisor.features.simulate.core.simulation import (
    Injection,
    MemberProfile,
    simulate_rollout,
    summarize_runs,
)
from supervisor.features.simulate.messages import RehearsalSummary, RehearseRollout
from supervisor.gossip.messages import MemberHealth
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.spec.windows import explain_closed_windows

SIMULATION_RUNS_MAX: Final = 100
DEFAULT_START_S: Final = 1.0  # The simulated startup time of a member that has not reported one.


@handler()
async def simulate(host: Host, request: RehearseRollout, say: ProgressCallback) -> RehearsalSummary:
    """Simulate a rollout on a copy of the group's current state, without writing anything."""
    group = resolve_known_group(host, request.group)
    release = await resolve_release(host, group, request, say) if request.release else None
    config = request.config
    if release is None and config is None:
        raise FormatError(
            "simulation", "has no target", next="pass --release RELEASE, --config VERSION, or both"
        )
    if config:
        # This raises an error if the version is not stored.
        host.group_configs.get_document(group, config)
    candidates = host.proposer.candidates(group)
    # Injections are simulated failures. A member that is dead now never responds.
    injections = [Injection.parse(text) for text in request.inject]
    injections += [
        Injection("silent", candidate.name, candidate.name)
        for candidate in candidates
        if candidate.health is MemberHealth.DEAD
    ]
    rollout = host.proposer.build_proposal(
        group,
        RolloutTarget(release, config),
        by=format_author(host, request),
        why="simulation",
        policy=resolve_policy(host, group, request.policy),
    )
    if not rollout.roster:
        raise NotFoundError(
            f"group {group}",
            "has no members to simulate",
            next=f"stead svc load ORIGIN/{group.service}",
        )
    profiles = _build_member_profiles(host, group, rollout, candidates)
    seed = request.seed
    count = min(request.runs, SIMULATION_RUNS_MAX)
    seeds = [seed] if seed is not None else range(count)
    runs = await asyncio.to_thread(simulate_rollout, rollout, profiles, injections, seeds)
    delay_reason = describe_freeze(host.records, group, clock.wall()) or explain_closed_windows(
        rollout.policy.windows, clock.wall()
    )
    reply = summarize_runs(rollout, runs)
    return structs.replace(reply, delay_reason=delay_reason or UNSET)


def _build_member_profiles(
    host: Host, group: ServiceGroup, rollout: Rollout, candidates: Iterable[RolloutCandidate]
) -> list[MemberProfile]:
    """Describe the participating members for a simulation, using their last measured durations."""
    members = host.census.members(group)
    start_s = {member.sys.member_id: member.startup_duration_s for member in members}
    drain_s = {member.sys.member_id: member.drain_s for member in members}
    return [
        MemberProfile(
            id=candidate.id,
            name=candidate.name,
            running_state=candidate.running_state,
            serving=candidate.serving,
            start_s=start_s.get(candidate.id.hex()) or DEFAULT_START_S,
            drain_s=drain_s.get(candidate.id.hex()) or host.ring.propagation_s,
        )
        for candidate in candidates
        if rollout.position_of(candidate.id) is not None
    ]
