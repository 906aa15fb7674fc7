"""A change of the fleet: the steps with which one edit of the file reaches its service groups.

A change has one step for each group that the edit affects. A step is an ordinary rollout of the
group's release, configuration and spec. The hosts of the group start it themselves, and record its
state in the group's rollout document, so a change needs no controller.

- Steps are arranged in stages, by the binds of their groups. A step begins when all earlier stages
  are done. A step whose group has no hosts delays nothing.
- If a step fails, no further update begins, and the running ones are cancelled. The groups that
  have changed then return to their bases, in the reverse order. A service that has changed its
  group returns at once.
- An addition, which starts a group that did not run, is made even if the change fails. It never
  returns, but it is *withdrawn* if it takes the place of a retained service.
- The step of a group that was not working is not cancelled, and never returns either.
- To rotate a password, a server first accepts a second one, to which its clients then switch. The
  server does not return while a client that has run before keeps using the second password.
- Whatever the edit removes is retained until all steps are done.
- A change with a restore is not done while the restore is on trial, and fails if the data returns.
- A change can have later *rounds*, as when a server drops a password that its clients have left.
  Each round is a change of its own, which begins once the previous one is done.

For example, an edit updates `db` in stage 1 and its client `web` in stage 2. If `web` fails, its
rollout rolls back, and then `db` returns. A *withdrawn* service is one that is unloaded again.

A group's *base* is the release and configuration that it had before the edit, and its *good* state
is the result of its last finished rollout.

A step is WAITING, then RUNNING (or STARTING, if no rollout checks its members), then DONE or
FAILED. An undone step is RETURNING, and then RETURNED, or STAYS if its base no longer works.
"""

from __future__ import annotations

from enum import Enum, auto

from msgspec import Struct, field
from msgspec.structs import replace

from supervisor.cluster.rollout.core.fleet_mark import StepState
from supervisor.fleet.core.declaration import Declaration, DeclaredSite, is_same_package
from supervisor.model.groups.config import ConfigId
from supervisor.ring.lock.core.proofs import Approval


class GroupStep(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One group's part in a change.

    Attributes:
        id: The ID of the step, and of its rollout.
        config: The version of the group's configuration to roll out, which includes the spec.
        release: The release to roll out, or None to keep the group's. An ident that is not fully
            qualified is looked up in the channel when the step begins.
        base_config, base_release: The state to which the group returns if the change fails.
        enters_group: Whether the service enters the group from another one.
        may_return: Whether the base is known to work.
        is_ahead: Whether an unfinished earlier change had already taken the group from its base.
        is_hurried: Whether requests fail until the group has a new secret, so that each restarted
            member has to stay healthy only briefly.
        is_overlapping: Whether a member that can run both releases together skips its turn.
        servers: The groups whose steps in this round let the group's new login work.
        newest_version: The group's newest version when the step was published. A later one is a
            change by hand, which the step would overwrite.
        approval: In a locked ring, the operator's signature for the step's rollouts.
    """

    id: str
    group: str
    stage: int
    config: ConfigId
    release: str | None = None
    base_config: ConfigId
    base_release: str | None = None
    is_addition: bool = False
    enters_group: bool = field(default=False, name="is_move")
    may_return: bool = True
    is_ahead: bool = False
    is_hurried: bool = False
    is_overlapping: bool = False
    servers: tuple[str, ...] = ()
    newest_version: int = 0
    approval: Approval | None = None

    @property
    def service(self) -> str:
        return self.group.partition(".")[0]


class RetainedService(Struct, frozen=True, omit_defaults=True):
    """A service that some hosts lose, with the spec and the roles that it had."""

    spec: str
    roles: tuple[str, ...]
    successors: tuple[str, ...] = ()  # The services that need its ports or its data.
    hosts: tuple[str, ...] = ()  # If it has successors, the IDs of the listed hosts that had it.
    domains: tuple[str, ...] = ()

    def is_renamed_to(self, name: str, declaration: Declaration) -> bool:
        """Return whether a new service takes this one's ports, data, package or domains."""
        if name not in declaration.services:
            return False
        domains = declaration.sites.get(name, DeclaredSite()).domains
        return (
            name in self.successors
            or is_same_package(self.spec, declaration.services[name].spec)
            or not set(domains).isdisjoint(self.domains)
        )


class ChangeRestore(Struct, frozen=True):
    """The restore that begins with a change, and returns if that fails (see restore_rules.py)."""

    id: str
    services: tuple[str, ...]  # The lead's is the first.
    groups: tuple[str, ...]  # Those of these services and of their clients.
    may_return: bool


class RestoreTrial(Struct, frozen=True):
    """What the lead of a change's restore says. `failure` is why it has put the data back."""

    is_open: bool = False
    failure: str = ""


class Change(Struct, frozen=True, kw_only=True, omit_defaults=True):
    id: str
    revision: int  # The revision of the fleet that has made the change.
    steps: tuple[GroupStep, ...] = ()
    retained_services: dict[str, RetainedService] = {}
    retained_keys: tuple[str, ...] = ()  # The texts of the origin keys that the edit removes.
    retains_authority: bool = False  # Whether the edit replaces the certificate authority.
    later_rounds: tuple[tuple[GroupStep, ...], ...] = ()
    restore: ChangeRestore | None = None

    def list_all_steps(self) -> list[GroupStep]:
        """Return the steps of all rounds."""
        return [step for steps in (self.steps, *self.later_rounds) for step in steps]

    def list_rounds(self) -> list[Change]:
        """Return this change, and then each later round as a change, which removes nothing."""
        if not self.later_rounds:
            return [self]
        steps, remaining = self.later_rounds[0], self.later_rounds[1:]
        second = Change(id=steps[0].id, revision=self.revision, steps=steps, later_rounds=remaining)
        return [self, *second.list_rounds()]

    def has_later_step(self, group: str) -> bool:
        return any(step.group == group for steps in self.later_rounds for step in steps)

    def list_removals(self) -> list[str]:
        """Return the names under which everything that is retained is reported."""
        names = list(self.retained_services)
        if self.retained_keys:
            names.append("origin_keys")
        if self.retains_authority:
            names.append("the old certificate authority")
        return names

    def list_additions(self) -> list[str]:
        """Return the names of the services that the change starts."""
        return [step.service for step in self.steps if step.is_addition]

    def list_renames(self, declaration: Declaration) -> tuple[tuple[str, str], ...]:
        """Return the former and the new name of each service that the change renames."""
        return tuple(
            (former, name)
            for former, retained in self.retained_services.items()
            if former not in declaration.services
            for name in self.list_additions()
            if retained.is_renamed_to(name, declaration)
        )


class Replacement(Struct, frozen=True, kw_only=True):
    """A retained service and one of its successors, which exchange their parts after a failure."""

    former: str
    retained: RetainedService
    successor: str
    has_failed: bool
    is_returning: bool  # Whether the change has failed, and a group has yet to return to its base.
    is_withdrawn: bool  # Whether the successor is new, and is therefore unloaded again.

    @property
    def is_side_by_side(self) -> bool:
        """Whether the two can run on one host, so that neither has to give way."""
        return self.successor not in self.retained.successors

    @property
    def incoming(self) -> str:
        return self.former if self.has_failed else self.successor

    @property
    def outgoing(self) -> str:
        return self.successor if self.has_failed else self.former


class StepAction(Enum):
    """What a host of the group has to do for a step."""

    BEGIN = auto()  # Start the step's rollout.
    WATCH = auto()  # Let the rollout skip lost hosts that have left the file.
    CONFIRM = auto()  # Record whether the group has started.
    CANCEL = auto()  # Abort the rollout, because another step has failed.
    RETURN = auto()  # Start a rollout to the step's base.


# The actions of a due step while no step has failed. The other states need none.
FORWARD_ACTIONS = {
    StepState.WAITING: StepAction.BEGIN,
    StepState.STARTING: StepAction.CONFIRM,
    StepState.RUNNING: StepAction.WATCH,
}
FAILURE_STATES = frozenset(
    {StepState.FAILED, StepState.RETURNING, StepState.RETURNED, StepState.STAYS}
)


class StepProgress(Struct, frozen=True, kw_only=True):
    """The state of a step. `reason` says why it has failed, or why its group stays."""

    step: GroupStep
    state: StepState
    reason: str = ""
    is_cancelled: bool = False  # Whether it was stopped because another step had failed.
    has_hosts: bool = True
    has_left_base: bool = False  # Whether a change has taken the group's good state from the base.
    is_rolling_back: bool = False  # Whether its rollout has failed, but is still running.

    @property
    def has_failed_by_itself(self) -> bool:
        """Whether the step has failed, and was not only cancelled or undone with the others."""
        is_undone = self.state in (StepState.RETURNING, StepState.RETURNED)
        has_failed = self.state is StepState.FAILED or (is_undone and bool(self.reason))
        return has_failed and not self.is_cancelled

    @property
    def is_passed(self) -> bool:
        """Whether the next stage may begin."""
        is_unstarted = self.state in (StepState.WAITING, StepState.STARTING)
        return self.state is StepState.DONE or (is_unstarted and not self.has_hosts)

    @property
    def is_unsettled(self) -> bool:
        """Whether the group has yet to come to rest, if the change has failed."""
        if not self.step.may_return and not self.is_rolling_back:
            return False  # Its rollout continues, and may wait for an approval or a window.
        return self.must_return or self.state in (StepState.RUNNING, StepState.RETURNING)

    @property
    def keeps_target(self) -> bool:
        """Whether a group that has run before keeps the step's target after a failure."""
        if self.step.is_addition:
            return False  # The server's other clients may need its return.
        if self.state is StepState.STAYS:
            return True
        is_under_way = self.state in (StepState.RUNNING, StepState.STARTING)
        return not self.step.may_return and (is_under_way or self.has_left_base)

    @property
    def must_return(self) -> bool:
        """Whether the group has yet to begin its return, if the change has failed."""
        if not (self.step.may_return and self.has_left_base and self.has_hosts):
            return False
        if self.state is StepState.WAITING:
            return self.step.is_ahead
        return self.state in (StepState.STARTING, StepState.DONE, StepState.FAILED)


class ChangeProgress(Struct, frozen=True):
    change: Change
    steps: tuple[StepProgress, ...]
    renames: tuple[tuple[str, str], ...] = ()  # The result of `Change.list_renames`.
    restore_trial: RestoreTrial = RestoreTrial()

    @property
    def has_failed(self) -> bool:
        has_failed_step = any(progress.state in FAILURE_STATES for progress in self.steps)
        return has_failed_step or bool(self.restore_trial.failure)

    @property
    def _is_restore_kept(self) -> bool:
        return not (self.restore_trial.is_open or self.restore_trial.failure)

    @property
    def is_complete(self) -> bool:
        """Whether the hosts may carry out the change's removals."""
        return self._is_restore_kept and all(progress.is_passed for progress in self.steps)

    @property
    def is_done(self) -> bool:
        are_steps_done = all(progress.state is StepState.DONE for progress in self.steps)
        return are_steps_done and self._is_restore_kept

    @property
    def is_returning(self) -> bool:
        """Whether the change has failed, and a group has yet to return to its base."""
        return self.has_failed and any(progress.is_unsettled for progress in self.steps)

    def adds_successor(self, progress: StepProgress) -> bool:
        """Return whether a step starts a new service in the place of a retained one."""
        name = progress.step.service
        is_successor = any(name == successor for _, successor in self._list_successions())
        return is_successor and progress.step.is_addition

    def _list_successions(self) -> list[tuple[str, str]]:
        """Return the name of each retained service with that of each of its successors."""
        retained = self.change.retained_services
        pairs = [(name, other) for name, item in retained.items() for other in item.successors]
        return list(dict.fromkeys([*pairs, *self.renames]))

    def is_withdrawn(self, progress: StepProgress) -> bool:
        return self.has_failed and self.adds_successor(progress)

    def list_replacements(self) -> list[Replacement]:
        added = self.change.list_additions()
        return [
            Replacement(
                former=name,
                retained=self.change.retained_services[name],
                successor=successor,
                has_failed=self.has_failed,
                is_returning=self.is_returning,
                is_withdrawn=self.has_failed and successor in added,
            )
            for name, successor in self._list_successions()
        ]

    def hold_servers(self) -> ChangeProgress:
        """Return the progress with those servers as STAYS whose return would lock a client out."""
        if not self.has_failed:
            return self
        clients = {
            server: progress.step.group
            for progress in self.steps
            if progress.keeps_target
            for server in progress.step.servers
        }

        def hold(progress: StepProgress) -> StepProgress:
            client = clients.get(progress.step.group)
            if client is None or progress.state is not StepState.DONE:
                return progress
            return replace(progress, state=StepState.STAYS, reason=f"{client} has the new password")

        return replace(self, steps=tuple(map(hold, self.steps)))

    def find_culprit(self) -> StepProgress | None:
        """Return the first step that has failed by itself, if one is known."""
        return next((progress for progress in self.steps if progress.has_failed_by_itself), None)

    def describe_failure(self) -> str:
        if (culprit := self.find_culprit()) is None:
            return self.restore_trial.failure or "another group has failed"
        return f"{culprit.step.group} {culprit.reason or 'has failed'}"

    def list_actions(self) -> dict[str, StepAction]:
        """Return what is due now, by group."""
        choose = self._choose_return if self.has_failed else self._choose_advance
        actions = {progress.step.group: choose(progress) for progress in self.steps}
        return {group: action for group, action in actions.items() if action is not None}

    def _choose_advance(self, progress: StepProgress) -> StepAction | None:
        is_failing = any(other.is_rolling_back for other in self.steps)
        if is_failing and progress.step.enters_group and progress.must_return:
            return StepAction.RETURN  # The rollback of a client needs the former group.
        earlier = (other for other in self.steps if other.step.stage < progress.step.stage)
        if progress.state is StepState.WAITING and not all(other.is_passed for other in earlier):
            return None
        return FORWARD_ACTIONS.get(progress.state)

    def _choose_return(self, progress: StepProgress) -> StepAction | None:
        if progress.state is StepState.RUNNING:
            return StepAction.CANCEL if progress.step.may_return else StepAction.WATCH
        if progress.state is StepState.RETURNING:
            return StepAction.WATCH
        if progress.must_return and progress.step.enters_group:
            return StepAction.RETURN  # Its clients cannot return to a group that has no members.
        if progress.must_return:
            later = (other for other in self.steps if other.step.stage > progress.step.stage)
            return None if any(other.is_unsettled for other in later) else StepAction.RETURN
        if progress.step.is_addition and not (self.is_returning or self.is_withdrawn(progress)):
            return FORWARD_ACTIONS.get(progress.state)
        return None
