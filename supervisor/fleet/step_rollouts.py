"""Write the rollouts with which a host begins, cancels or undoes one step of a change.

A *change* applies one edit of the fleet file, and has a *step* for each affected group. The step
is an ordinary rollout, whose *mark* records the step's state. Later rollouts inherit the mark.

For example, an edit takes `web` from release A to release B. `begin` opens a rollout from A to B,
which is RUNNING and then DONE. If the step of another group fails, `undo` opens a second rollout
from B to A, which is RETURNING and then RETURNED.

    State       Meaning                                          On success   On failure
    RUNNING     The members restart in turns with the target.    DONE         FAILED
    STARTING    No member has to restart, as in a new service,   DONE         FAILED
                a job or a stop. The target applies at once.
    RETURNING   The members restart in turns with A again.       RETURNED     STAYS (on B)

A rollout's result ends RUNNING and RETURNING. A host that sees how the start went ends STARTING.

A `RolloutTarget` is a release and a version of the group's configuration, which includes the
service's spec. A rollout is *open* until it has a result. In the example, these names mean:

    Name                  Meaning                                      A to B   B to A
    step.base_*           The group before the edit.                   A        A
    target                Where the rollout takes the group.           B        A
    fallback              Where it rolls back to (`Rollout.base`).     A        B
    good_release          What has last worked, and gives `fallback`.  A        B

Several hosts may write for one step at once. Each write names the stored rollout that it replaces,
so a host that has missed another's write gets an error, and decides again.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from hart.ident import Ident
from hart.runtime.database_data import get_major_version
from hart.version import ident_key
from steadlib.errors import NotFoundError, UnavailableError
from supervisor.base import clock
from supervisor.cluster.rollout.core.closing import predict_rollback_result
from supervisor.cluster.rollout.core.document import Mode, Result, Rollout
from supervisor.cluster.rollout.core.fleet_mark import STORED_CANCELLATION, FleetMark, StepState
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.freeze import describe_freeze
from supervisor.fleet.core.change import Change, GroupStep, StepProgress
from supervisor.fleet.core.declaration import DeclaredData, parse_spec
from supervisor.fleet.core.owners import describe_revision
from supervisor.fleet.core.project_history import Command
from supervisor.fleet.fleet_view import FleetView
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.groups.config import ConfigId
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec, Strategy
from supervisor.model.spec.update_policy import Policy
from supervisor.model.spec.windows import explain_closed_windows
from supervisor.ring.lock.prover import building_on
from supervisor.service.data.database_releases import is_refusing_data

# Loading the dump of a large database can take many hours.
CONVERSION_DEADLINE_S: Final = 2 * 86_400.0
# A step is *hurried* if it changes a shared secret whose old and new values cannot both work, so
# requests fail until it is done. Each restarted member then has to stay healthy only this long,
# which still catches one that exits right after its start.
HURRIED_TRIAL_S: Final = 2.0


class StepRollouts:
    """The writer for one step. Its methods raise SteadError if they must be repeated later.

    Throughout, `spec` is None if the file only configures the group and does not run its service.
    A step `is_addition` if it starts a group that did not run.
    """

    def __init__(self, view: FleetView, change: Change, step: GroupStep) -> None:
        self._view, self._host, self._change, self._step = view, view.host, change, step
        self._group = ServiceGroup.parse(step.group)
        # The group's latest rollout, open or finished, which each write here replaces.
        self._stored = view.host.rollouts.get_rollout(self._group)

    # --- Beginning

    async def begin(self) -> None:
        """Give the group the step's target, in the first of four ways that fits."""
        step, stored = self._step, self._stored
        spec = self._read_spec(step.config)
        good_release = self._find_good_release()
        release = await self._choose_release(spec, good_release)
        target = _build_target(release, step.config)
        # Without a mark, no fleet file has changed this group yet.
        is_marked = stored is not None and stored.mark is not None

        # 1. The group already has the target, and only has to show that it works.
        is_at_rest = stored is not None and is_marked and not stored.open
        # `desired` is the outcome of a finished rollout: its target, or else its fallback.
        if stored and is_at_rest and target == replace(stored.desired, release=good_release):
            await self.record(StepState.STARTING)
            return

        # 2. No member has to restart, or the group is new. Another host may just have started a
        # new group's first members, but there is no earlier state to which they could roll back.
        is_new_group = step.is_addition and not is_marked
        if is_new_group or not self._needs_turns(spec):
            await self._set_target_at_once(target, spec, good_release)
            return

        # 3. An open rollout is moving toward this target, not rolling back, so the step adopts it.
        if stored is not None and self._host.rollouts.get_active_target(self._group) == target:
            mark = self._build_mark(StepState.RUNNING)
            await self._write(replace(stored, mark=mark, policy=self._choose_policy(spec)))
            return

        # 4. The usual case: the members restart in turns.
        await self._open_rollout(target, spec, good_release)

    async def _set_target_at_once(
        self, target: RolloutTarget, spec: ServiceSpec | None, good_release: Ident | None
    ) -> None:
        step = self._step
        self._require_permission(spec)
        finished = self._build_finished(target, spec, StepState.STARTING)
        if spec is not None and spec.is_job and good_release and not step.is_addition:
            # Recording the earlier release as the fallback lets a revert of the edit find it.
            finished = replace(finished, base=_build_target(good_release, step.base_config))
        await self._write(finished)

    async def _open_rollout(
        self, target: RolloutTarget, spec: ServiceSpec | None, good_release: Ident | None
    ) -> None:
        fallback = self._read_good_state(good_release)
        rollout = self._build_open(target, fallback, spec, StepState.RUNNING, self._step.id)
        if self._step.is_overlapping and target != fallback:
            rollout = replace(rollout, is_overlapping=True)
        # With the same target, this reverts an unfinished rollout. No freeze delays a rollback.
        if target == fallback or self._view.find_command(self._change.revision) is Command.ROLLBACK:
            rollout = replace(rollout, urgent=True)
        elif rollout.policy.approve and target.release != fallback.release:
            hint = f"stead rollout resume {self._group}"
            reason = f"{target.release} requires manual approval: {hint}"
            rollout = rollout.with_command(reason, mode=Mode.PAUSED)
        await self._write(rollout)

    async def _choose_release(
        self, spec: ServiceSpec | None, good_release: Ident | None
    ) -> Ident | None:
        """Return the target's release, or None to leave the choice to each host.

        With None, a running member keeps its release, and a new one takes the newest.
        """
        step = self._step
        if spec is not None and step.release is not None:  # The apply has named a release.
            return await self._look_up_release(spec, step.release)
        if not step.is_addition:
            return self._find_kept_release(spec, good_release)
        if spec is not None and good_release is not None:
            # A new group should have no release yet. This one may be from a concurrent apply that
            # the ring has dropped, so the spec's ident decides.
            return await self._look_up_release(spec, str(spec.ident))
        return None

    def _find_kept_release(
        self, spec: ServiceSpec | None, good_release: Ident | None
    ) -> Ident | None:
        """Return the group's present release, or None if it is unknown or does not fit the spec."""
        step = self._step
        open_target = self._host.rollouts.get_active_target(self._group)
        release = (open_target.release if open_target is not None else None) or good_release
        current = self._view.states.get_current_config(self._group)
        # Suppose that two users apply at once: one updates the release to B, and the other only
        # edits a setting. The ring keeps the second apply, this step, but the rollout to B has
        # begun. The group then has a version that an apply has stored (`is_declared`) and that this
        # step does not know. It must get the release from before both applies, not B.
        own_versions = (step.base_config, step.config)
        is_from_other_apply = current.is_declared and current.id not in own_versions
        if is_from_other_apply and step.base_release is not None:
            release = Ident.parse_full(step.base_release)
        return release if spec is None or (release and release.satisfies(spec.ident)) else None

    async def _look_up_release(self, spec: ServiceSpec, wanted: str) -> Ident:
        """Resolve an ident such as `acme/web`. Raise NotFoundError if the depot lacks it so far."""
        host, ident = self._host, Ident.parse(wanted)
        if not ident.is_full:
            release = await host.depots.fetch_latest(spec.url, ident, channel=spec.channel)
        elif self._step.is_addition or host.installed_packages.find(ident) is not None:
            # An addition disturbs no running member, and its hosts retry a missing package.
            release = ident
        else:
            release = ident if await host.depots.has_release(spec.url, ident) else None
        if release is None:
            hint = f"correct the ident, or run stead pkg upload FILE --channel {spec.channel}"
            raise NotFoundError(f"package {ident}", "is not in the depot", next=hint)
        return release

    def _require_permission(self, spec: ServiceSpec | None) -> None:
        """Raise UnavailableError if a freeze or a closed window delays a job's change or a stop.

        An open rollout obeys both by itself, but these two steps have none.
        """
        if self._step.is_addition or spec is None or (spec.should_run and not spec.is_job):
            return
        now = clock.wall()
        reason = describe_freeze(self._host.records, self._group, now)
        if reason := reason or explain_closed_windows(spec.policy.windows, now):
            raise UnavailableError(f"the change of {self._group}", f"must wait: {reason}")

    # --- Returning

    async def undo(self, cause: str, progress: StepProgress) -> None:
        """Return the group to its state before the edit, with a new rollout.

        `cause` is why the change has failed. The mark keeps the step's own failure, if it has one.
        """
        step = self._step
        spec = self._read_spec(step.base_config)
        good_release = self._find_good_release()
        # A step `is_ahead` if an unfinished earlier edit had already changed the group.
        changes_release = step.release is not None or step.is_ahead
        release = good_release
        if changes_release and step.base_release is not None:
            release = Ident.parse_full(step.base_release)
        if release and good_release and self._cannot_open_data(release, good_release):
            await self.record(StepState.STAYS, f"{release} cannot open the data of {good_release}")
            return
        target = _build_target(release, step.base_config)
        if self._needs_turns(spec):
            # If the old release no longer starts, the group falls back to what it runs now.
            fallback = self._read_good_state(good_release)
            return_id = _to_return_id(step)
            rollout = self._build_open(target, fallback, spec, StepState.RETURNING, return_id)
        else:
            rollout = self._build_finished(target, spec, StepState.RETURNED)
        state = StepState.RETURNING if rollout.open else StepState.RETURNED
        mark = self._build_mark(state, progress.reason, is_cancelled=progress.is_cancelled)
        # A return is `urgent`, so that no freeze or window keeps the group in a failed change.
        reason = f"undoing {describe_revision(self._view.owner, self._change.revision)}: {cause}"
        await self._write(
            replace(rollout, id=_to_return_id(step), mark=mark, urgent=True, proposal_reason=reason)
        )

    def _cannot_open_data(self, release: Ident, running: Ident) -> bool:
        data = self._view.declaration.data.get(self._group.service, DeclaredData())
        if data.may_convert(get_major_version(running), get_major_version(release)):
            return False
        return is_refusing_data(self._host.root, self._group.service, release, running)

    async def cancel(self, cause: str) -> None:
        """Make the step's open rollout roll back (`Mode.BACK`), unless it already does."""
        rollout = self._stored
        if rollout is not None and self._host.rollouts.get_if_rolling_back(self._group) is None:
            mark = self._build_mark(StepState.RUNNING, is_cancelled=True)
            reason = f"{STORED_CANCELLATION}{cause}"
            await self._write(rollout.with_command(reason, mode=Mode.BACK, mark=mark))

    # --- Amending the stored rollout

    async def record(self, state: StepState, reason: str = "") -> None:
        """Store the step's state in the mark of the stored rollout."""
        rollout = self._stored
        assert rollout is not None
        # A rollout's `roster` lists the members that it updates. Without one, it checked no start.
        is_started = state is StepState.DONE and not rollout.roster and not rollout.open
        if is_started and rollout.desired.release is None:
            # Later hosts start with the release that the first ones have chosen.
            started = replace(rollout.desired, release=self._find_good_release())
            rollout = replace(rollout, target=started, base=started, channel_head=started.release)
        amended = replace(rollout, mark=self._build_mark(state, reason))
        await self._host.proposer.write(amended, over=self._stored)

    async def skip_lost(self, lost: Mapping[MemberId, str]) -> None:
        """Continue without these hosts, unless they are reachable. Each has its reason."""
        if (rollout := self._stored) is None:
            return
        health = self._host.rollouts.view(self._group).health
        amended = rollout
        for entry in rollout.roster:
            is_reachable = health.get(entry.id) in (MemberHealth.ALIVE, MemberHealth.SUSPECT)
            if entry.id in lost and not is_reachable:
                amended = amended.with_member_skipped(entry.id, lost[entry.id], absent=True)
        if amended is not rollout:
            await self._host.proposer.write(amended, over=rollout)

    # --- Building rollouts

    def _read_spec(self, config: ConfigId) -> ServiceSpec | None:
        """Return the spec of a version, or None if the file only configures the group."""
        self._read_config_id(_build_target(None, config))  # This raises if the version is missing.
        if self._view.declaration.find_service(self._step.group) is None:
            return None
        text = self._view.states.find_spec(self._group, _build_target(None, config))
        return parse_spec(text) if text is not None else None

    def _read_config_id(self, state: RolloutTarget) -> ConfigId:
        """Return the ID of a state's configuration. Raise NotFoundError if this host lacks it."""
        # Version 0 means no configuration. If the file has moved `web` from `web.blue` to
        # `web.green`, then `former_groups` has `web.green`. Its version 0 means "still as in
        # `web.blue`", which is not stored under `web.green`, so there is nothing to wait for.
        if state.config == 0 and self._step.group in self._view.content.former_groups:
            return ConfigId(0)
        if (config := self._view.states.find_config(self._group, state)) is None:
            subject = f"configuration {state.config} of {self._group}"
            raise NotFoundError(subject, "has not reached this host", next="stead ring status")
        return config.id if config.version else ConfigId(0)

    def _read_good_state(self, good_release: Ident | None) -> RolloutTarget:
        """Return the good release together with the last configuration that has worked."""
        good_state = self._view.states.get_good_state(self._group)
        return _build_target(good_release, self._read_config_id(good_state))

    def _find_good_release(self) -> Ident | None:
        """Return the good release, from the former group if the service has yet to leave that."""
        good = self._view.states.find_good_service(self._group.service)
        is_in_file = self._view.declaration.find_service(self._step.group) is not None
        return self._view.states.find_good_release(
            good.group if good and is_in_file else self._group
        )

    def _needs_turns(self, spec: ServiceSpec | None) -> bool:
        """Return whether the group has members that must restart, and so take turns."""
        will_run = spec is None or (spec.should_run and not spec.is_job)
        members = self._view.list_members(self._group)
        return will_run and any(item.host_health is not MemberHealth.DEPARTED for item in members)

    def _choose_policy(self, spec: ServiceSpec | None, *, is_return: bool = False) -> Policy:
        data = self._view.declaration.data.get(self._group.service, DeclaredData())
        may_convert_back = is_return and bool(data.revert_to)
        if spec is not None and (may_convert_back or data.must_replace(self._find_good_release())):
            # In a major upgrade of PostgreSQL, no member can start until all have stopped, and
            # one has converted the data.
            return replace(
                Policy().as_single_batch(),
                min_healthy_s=spec.policy.min_healthy_s,
                approve=spec.policy.approve,
                windows=spec.policy.windows,
                deadline_s=CONVERSION_DEADLINE_S,
                progress_s=CONVERSION_DEADLINE_S,
            )
        if spec is not None:
            policy, strategies = spec.policy, {str(spec.strategy)}
        else:
            policy = self._host.proposer.policy_of(self._group)
            strategies = {member.strategy for member in self._view.list_members(self._group)}
        if self._step.is_hurried:
            policy = replace(policy, min_healthy_s=min(policy.min_healthy_s, HURRIED_TRIAL_S))
        return policy.as_single_batch() if strategies == {Strategy.AT_ONCE} else policy

    def _build_mark(
        self, state: StepState, reason: str = "", *, is_cancelled: bool = False
    ) -> FleetMark:
        return FleetMark(
            step_id=self._step.id,
            revision=self._view.document.revision,
            state=state,
            reason=reason,
            is_cancelled=is_cancelled,
        )

    def _describe_authorship(self) -> tuple[str, str]:
        """Return the author and the reason of the step's rollouts."""
        revision = self._change.revision
        entry = next(
            (item for item in self._view.document.history if item.revision == revision), None
        )
        author = entry.author if entry is not None and entry.author else "somebody"
        return f"{author}@fleet", describe_revision(self._view.owner, revision)

    def _build_open(
        self,
        target: RolloutTarget,
        fallback: RolloutTarget,
        spec: ServiceSpec | None,
        state: StepState,
        rollout_id: str,
    ) -> Rollout:
        """Build a rollout that updates the members, and rolls back to `fallback` if it fails."""
        host, group = self._host, self._group
        # Steps wait for a rollback that makes progress. One that is still open here has *halted*,
        # because the old state fails too, and may never end. The new rollout treats it as finished.
        rollback = host.rollouts.get_if_rolling_back(group)
        if rollback is not None:
            members = host.rollouts.view(group)
            rollback = predict_rollback_result(rollback, members, wall_s=clock.wall())
        is_from_channel = spec is not None and not spec.ident.is_full and state is StepState.RUNNING
        author, reason = self._describe_authorship()
        proposal = host.proposer.build_proposal(
            group,
            target,
            by=author,
            why=reason,
            policy=self._choose_policy(spec, is_return=state is StepState.RETURNING),
            # Accept a release despite its quarantine: it may work with the file's new settings.
            despite=True,
            previous=rollback,
            change_id=rollout_id,
        )
        # `channel_head` is the channel's newest release that the group has dealt with. Recording it
        # keeps the channel from starting another rollout for the same release.
        if is_from_channel and _is_newer(target.release, proposal.channel_head):
            proposal = replace(proposal, channel_head=target.release)
        return replace(proposal, target=target, base=fallback, mark=self._build_mark(state))

    def _build_finished(
        self, target: RolloutTarget, spec: ServiceSpec | None, state: StepState
    ) -> Rollout:
        """Build a rollout that has already succeeded, so that `target` applies at once."""
        stored = self._stored
        quarantine = stored.quarantine if stored is not None else ()
        author, reason = self._describe_authorship()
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
            channel_head=stored.channel_head if stored is not None else None,
            mark=self._build_mark(state),
        )

    async def _write(self, rollout: Rollout) -> None:
        # A locked ring accepts the write because the operator has signed the step in advance.
        with building_on(self._step.approval):
            await self._host.proposer.write(rollout, over=self._stored)
        if self._stored is None or self._stored.id != rollout.id:
            message = f"rollout to {rollout.target}: {rollout.proposal_reason}"
            self._host.journal.write(
                "change",
                self._group.service,
                message,
                group=self._step.group,
                by=rollout.author,
                change=rollout.id,
            )


def _build_target(release: Ident | None, config: ConfigId) -> RolloutTarget:
    return RolloutTarget(release, config=config.version, config_hash=config.hash)


def _to_return_id(step: GroupStep) -> str:
    return f"{step.id}r"


def _is_newer(release: Ident | None, other: Ident | None) -> bool:
    return release is not None and (other is None or ident_key(release) > ident_key(other))
