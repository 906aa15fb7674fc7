"""Write the rollouts with which a host begins, cancels or undoes one step of a change.

A step brings one group from its *base*, the release and configuration from before an edit of the
file, to the edited ones. The version of the configuration includes the spec. Each write here is an
ordinary rollout of the group, with a *mark* that records the step's state. The group's *good*
release is the one that it runs, or would return to if its open rollout failed.

- A group with members gets an open rollout, to which freezes, windows and all checks apply. The
  step is RUNNING until that rollout ends, and then DONE or FAILED.
- If a group has no members, or will only have stopped ones, there is nothing to check. The step's
  target becomes the desired state at once, in a rollout that is already finished. The step is
  STARTING until a host sees how the start went, and records DONE or FAILED.
- A return is a forward rollout to the step's base (RETURNING, then RETURNED). If the old release
  no longer starts, that rollout is rolled back like any other, and the group STAYS on the new one.

A member takes a *turn* to restart. An *addition* is a step that starts a group which did not run. A
step is *ahead* if an unfinished earlier edit had already taken the group from its base. Version 0
means no configuration, or, for a service that is changing its `group`, its state in the former one.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from hart.ident import Ident
from hart.version import ident_key
from steadlib.errors import NotFoundError, UnavailableError
from supervisor.base import clock
from supervisor.cluster.rollout.core.closing import predict_rollback_result
from supervisor.cluster.rollout.core.document import Mode, Result, Rollout
from supervisor.cluster.rollout.core.fleet_mark import FleetMark, StepState
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.freeze import describe_freeze
from supervisor.features.fleet.core.change import Change, GroupStep
from supervisor.features.fleet.core.declaration import parse_spec
from supervisor.features.fleet.fleet_view import FleetView
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.groups.config import ConfigId
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec, Strategy
from supervisor.model.spec.update_policy import Policy
from supervisor.model.spec.windows import explain_closed_windows
from supervisor.ring.lock.prover import building_on
from supervisor.service.data.database_releases import is_refusing_data


class StepRollouts:
    """The writer for one step. Its methods raise SteadError if they must be repeated later."""

    def __init__(self, view: FleetView, change: Change, step: GroupStep) -> None:
        self._view, self._host, self._change, self._step = view, view.host, change, step
        self._group = ServiceGroup.parse(step.group)
        self._previous = view.host.rollouts.get_rollout(self._group)

    # --- Beginning

    async def begin(self) -> None:
        step, states, previous = self._step, self._view.states, self._previous
        spec = self._read_spec(step.config)
        good_release = self._find_good_release()
        release = await self._choose_release(spec, good_release)
        target = RolloutTarget(release, *step.config)
        is_at_rest = previous is not None and previous.mark is not None and not previous.open
        if previous and is_at_rest and target == replace(previous.desired, release=good_release):
            await self.record(StepState.STARTING)  # The group only has to show that it works.
            return
        # Members of a new group can only come from a concurrent writer, and there is no base.
        is_new_group = step.is_addition and (previous is None or previous.mark is None)
        if is_new_group or not self._needs_turns(spec):
            self._require_permission(spec)
            finished = self._build_finished(target, spec, StepState.STARTING)
            if spec is not None and spec.is_job and good_release and not step.is_addition:
                # A revert finds the job's earlier release in this base.
                finished = replace(finished, base=RolloutTarget(good_release, *step.base_config))
            await self._write(finished)
            return
        if previous is not None and self._host.rollouts.get_active_target(self._group) == target:
            # An open rollout already has this target, so the step adopts it.
            mark = self._build_mark(StepState.RUNNING)
            await self._write(replace(previous, mark=mark, policy=self._choose_policy(spec)))
            return
        good_state = states.get_good_state(self._group)
        base_config = self._read_config_id(good_state)
        rollout = self._build_open(
            target, RolloutTarget(good_release, *base_config), spec, StepState.RUNNING, step.id
        )
        if rollout.target == rollout.base:
            # This can only revert an unfinished rollout. `urgent` ignores freezes and windows.
            rollout = replace(rollout, urgent=True)
        elif rollout.policy.approve and rollout.target.release != rollout.base.release:
            reason = f"{release} requires manual approval: stead rollout resume {self._group}"
            rollout = rollout.with_command(reason, mode=Mode.PAUSED)
        await self._write(rollout)

    async def _choose_release(self, spec: ServiceSpec | None, good: Ident | None) -> Ident | None:
        """Return the step's release. Raise NotFoundError if the depot does not have it yet."""
        host, step = self._host, self._step
        wanted = step.release
        if spec is not None and wanted is None and step.is_addition and good is not None:
            wanted = str(spec.ident)  # The members must not keep the release of a concurrent apply.
        if wanted is None or spec is None:
            if step.is_addition:
                return None  # Each host takes the newest release.
            active = host.rollouts.get_active_target(self._group)
            release = (active.release if active is not None else None) or good
            current = self._view.states.get_current_config(self._group)
            # `is_declared` means that an apply has stored the version. If two applies race, the
            # ring keeps one revision, but the other one's rollout may already have begun. The
            # group must not keep the release of that lost apply.
            own_versions = (step.base_config, step.config)
            is_from_other_apply = current.is_declared and current.id not in own_versions
            if is_from_other_apply and step.base_release is not None:
                release = Ident.parse_full(step.base_release)
            return release if spec is None or (release and release.satisfies(spec.ident)) else None
        ident = Ident.parse(wanted)
        if not ident.is_full:
            newest = await host.depots.fetch_latest(spec.url, ident, channel=spec.channel)
        elif step.is_addition or host.installed_packages.find(ident) is not None:
            # An addition disturbs no running member, and its hosts retry a missing package.
            newest = ident
        else:
            newest = ident if await host.depots.has_release(spec.url, ident) else None
        if newest is None:
            hint = f"correct the ident, or run stead pkg upload FILE --channel {spec.channel}"
            raise NotFoundError(f"package {ident}", "is not in the depot", next=hint)
        return newest

    def _require_permission(self, spec: ServiceSpec | None) -> None:
        """Apply freezes and windows to a job or a stop, for which no member takes a turn."""
        if self._step.is_addition or spec is None or (spec.should_run and not spec.is_job):
            return
        now = clock.wall()
        reason = describe_freeze(self._host.records, self._group, now)
        if reason := reason or explain_closed_windows(spec.policy.windows, now):
            raise UnavailableError(f"the change of {self._group}", f"must wait: {reason}")

    # --- Returning

    async def undo(self, cause: str, own_failure: str) -> None:
        """Return the group to its base. `own_failure` is why this step has failed, if it has."""
        step, host = self._step, self._host
        spec = self._read_spec(step.base_config)
        good_release = self._find_good_release()
        changes_release = step.release is not None or step.is_ahead
        release = good_release
        if changes_release and step.base_release is not None:
            release = Ident.parse_full(step.base_release)
        if (
            release
            and good_release
            and is_refusing_data(host.root, self._group.service, release, good_release)
        ):
            await self.record(StepState.STAYS, f"{release} cannot open the data of {good_release}")
            return
        target = RolloutTarget(release, *step.base_config)
        if self._needs_turns(spec):
            base_config = self._read_config_id(self._view.states.get_good_state(self._group))
            base = RolloutTarget(good_release, *base_config)
            rollout = self._build_open(target, base, spec, StepState.RETURNING, _to_return_id(step))
        else:
            rollout = self._build_finished(target, spec, StepState.RETURNED)
        mark = self._build_mark(
            StepState.RETURNING if rollout.open else StepState.RETURNED, own_failure
        )
        # A return is `urgent`, so that no freeze or window keeps the group in a failed change.
        reason = f"undoing revision {self._change.revision} of the fleet: {cause}"
        await self._write(
            replace(rollout, id=_to_return_id(step), mark=mark, urgent=True, proposal_reason=reason)
        )

    async def cancel(self, cause: str) -> None:
        rollout = self._previous
        if rollout is not None and self._host.rollouts.get_if_rolling_back(self._group) is None:
            await self._write(rollout.with_command(f"was cancelled: {cause}", mode=Mode.BACK))

    # --- Other revisions

    async def record(self, state: StepState, reason: str = "") -> None:
        """Store the step's state in the group's present rollout."""
        rollout = self._previous
        assert rollout is not None
        # A rollout's `roster` lists the members that it updates. Without one, it checked no start.
        is_started = state is StepState.DONE and not rollout.roster and not rollout.open
        if is_started and rollout.desired.release is None:
            # Later hosts start with the release that the first ones have chosen.
            started = replace(rollout.desired, release=self._find_good_release())
            rollout = replace(rollout, target=started, base=started, channel_head=started.release)
        revision = replace(rollout, mark=self._build_mark(state, reason))
        await self._host.proposer.write(revision, over=self._previous)

    async def skip_lost(self, lost: Collection[MemberId]) -> None:
        """Continue without the unreachable hosts that the file no longer lists."""
        if (rollout := self._previous) is None:
            return
        health = self._host.rollouts.view(self._group).health
        revision = rollout
        for entry in rollout.roster:
            is_reachable = health.get(entry.id) in (MemberHealth.ALIVE, MemberHealth.SUSPECT)
            if entry.id in lost and not is_reachable:
                revision = revision.with_member_skipped(
                    entry.id, "it has left the file", absent=True
                )
        if revision is not rollout:
            await self._host.proposer.write(revision, over=rollout)

    # --- Building rollouts

    def _read_spec(self, config: ConfigId) -> ServiceSpec | None:
        """Return the spec of a version, or None if the file only configures the group."""
        self._read_config_id(RolloutTarget(None, *config))  # This raises if the version is missing.
        if self._view.declaration.find_service(self._step.group) is None:
            return None
        text = self._view.states.find_spec(self._group, RolloutTarget(None, *config))
        return parse_spec(text) if text is not None else None

    def _read_config_id(self, state: RolloutTarget) -> ConfigId:
        """Return the ID of a state's configuration. Raise NotFoundError if this host lacks it."""
        if state.config == 0 and self._step.group in self._view.content.moves:
            return ConfigId(0)
        if (config := self._view.states.find_config(self._group, state)) is None:
            subject = f"configuration {state.config} of {self._group}"
            raise NotFoundError(subject, "has not reached this host", next="stead ring status")
        return config.id if config.version else ConfigId(0)

    def _find_good_release(self) -> Ident | None:
        """Return the good release, from the former group if the service has yet to leave that."""
        good = self._view.states.find_good_service(self._group.service)
        is_in_file = self._view.declaration.find_service(self._step.group) is not None
        return self._view.states.find_good_release(
            good.group if good and is_in_file else self._group
        )

    def _needs_turns(self, spec: ServiceSpec | None) -> bool:
        will_run = spec is None or (spec.should_run and not spec.is_job)
        members = self._view.list_members(self._group)
        return will_run and any(item.host_health is not MemberHealth.DEPARTED for item in members)

    def _choose_policy(self, spec: ServiceSpec | None) -> Policy:
        if spec is not None:
            policy, strategies = spec.policy, {str(spec.strategy)}
        else:
            policy = self._host.proposer.policy_of(self._group)
            strategies = {member.strategy for member in self._view.list_members(self._group)}
        return policy.as_single_batch() if strategies == {Strategy.AT_ONCE} else policy

    def _build_mark(self, state: StepState, reason: str = "") -> FleetMark:
        revision = self._view.document.revision
        return FleetMark(step_id=self._step.id, revision=revision, state=state, reason=reason)

    def _describe_origin(self) -> tuple[str, str]:
        """Return the author and the reason of the step's rollouts."""
        revision = self._change.revision
        entry = next(
            (item for item in self._view.document.history if item.revision == revision), None
        )
        author = entry.by if entry is not None and entry.by else "somebody"
        return f"{author}@fleet", f"revision {revision} of the fleet"

    def _build_open(
        self,
        target: RolloutTarget,
        base: RolloutTarget,
        spec: ServiceSpec | None,
        state: StepState,
        rollout_id: str,
    ) -> Rollout:
        host, group = self._host, self._group
        # A step waits for a rollback unless that has halted. The new rollout then treats the
        # rollback as finished.
        halted = host.rollouts.get_if_rolling_back(group)
        if halted is not None:
            halted = predict_rollback_result(halted, host.rollouts.view(group), wall_s=clock.wall())
        is_newest = spec is not None and not spec.ident.is_full and state is StepState.RUNNING
        author, reason = self._describe_origin()
        proposal = host.proposer.build_proposal(
            group,
            target,
            by=author,
            why=reason,
            policy=self._choose_policy(spec),
            despite=True,  # A quarantined release may work with the file's new settings.
            previous=halted,
            change_id=rollout_id,
        )
        # `channel_head` is the channel's newest release that the group has dealt with. Recording it
        # keeps the channel from starting another rollout for the same release.
        if is_newest and _is_newer(target.release, proposal.channel_head):
            proposal = replace(proposal, channel_head=target.release)
        return replace(proposal, target=target, base=base, mark=self._build_mark(state))

    def _build_finished(
        self, target: RolloutTarget, spec: ServiceSpec | None, state: StepState
    ) -> Rollout:
        previous = self._previous
        quarantine = previous.quarantine if previous is not None else ()
        author, reason = self._describe_origin()
        return Rollout(
            group=self._group,
            id=self._step.id,
            target=target,
            base=target,
            roster=(),
            policy=self._choose_policy(spec),
            quarantine=tuple(entry for entry in quarantine if entry.release != target.release),
            result=Result.DONE,
            author=author,
            proposal_reason=reason,
            proposed_at=clock.wall(),
            ended_at=clock.wall(),
            channel_head=previous.channel_head if previous is not None else None,
            mark=self._build_mark(state),
        )

    async def _write(self, rollout: Rollout) -> None:
        # A locked ring accepts the write because the operator has signed the step in advance.
        with building_on(self._step.approval):
            await self._host.proposer.write(rollout, over=self._previous)
        if self._previous is None or self._previous.id != rollout.id:
            message = f"rollout to {rollout.target}: {rollout.proposal_reason}"
            self._host.journal.write(
                "change",
                self._group.service,
                message,
                group=self._step.group,
                by=rollout.author,
                change=rollout.id,
            )


def _to_return_id(step: GroupStep) -> str:
    return f"{step.id}r"


def _is_newer(release: Ident | None, other: Ident | None) -> bool:
    return release is not None and (other is None or ident_key(release) > ident_key(other))
