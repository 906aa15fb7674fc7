"""Handle the requests that start or control a rollout on a simulated host.

A request must not interrupt a rollback. It is queued in a replicated record instead, and starts
when the rollback has finished. A proposal that loses to a concurrent one is retried.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from steadlib.errors import ConflictError
from supervisor.cluster.rollout.core.closing import predict_rollback_result
from supervisor.cluster.rollout.core.document import Mode, Result, Rollout
from supervisor.cluster.rollout.core.progress import RolloutProgress
from supervisor.cluster.rollout.core.proposal import (
    build_undo_rollout,
    find_last_good_state,
    generate_rollout_id,
    has_only_inherited_failures,
    propose,
    refuse_to_cancel,
    was_overwritten,
)
from supervisor.cluster.rollout.core.steps import LocalState
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.queued_request import QueuedRequest, start_delay_s
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.spec.update_policy import Policy

if TYPE_CHECKING:
    from tests.support.sim.rollouts.world import Host

GROUP: Final = ServiceGroup("web", "default")
QueueRecord = tuple[int, bytes, QueuedRequest | None]  # (revision, author, request)


class Requests:
    """One host's requests. Only `record`, which holds the queued request, survives a crash."""

    def __init__(self, host: Host) -> None:
        self._host = host
        # This host's latest proposal, the revision it replaced, and a function that retries it.
        self.pending_proposal: tuple[Rollout, Rollout | None, Callable[[], None]] | None = None
        self.record: QueueRecord = (0, b"", None)
        self._due: tuple[str, float] = "", 0.0

    # --- Periodic work

    def tick(self) -> None:
        """Retry a proposal that was overwritten, and start the queued request if it is due."""
        host, pending = self._host, self.pending_proposal
        if pending is not None and host.rollout is not None:
            proposal, replaced, retry = pending
            if was_overwritten(proposal, replaced, host.rollout) or (
                host.rollout.id == proposal.id
                and has_only_inherited_failures(host.rollout, host.view())
            ):
                self.pending_proposal = None
                # A conflict means that another host proposed the same, or that it no longer
                # applies.
                with suppress(ConflictError):
                    retry()
        self._start_queued()

    def _start_queued(self) -> None:
        host, (_, author, request) = self._host, self.record
        if request is None or self.get_active_rollback() is not None:
            return
        now = host.fleet.world.now
        if any(
            document.id == request.id
            for document in host.fleet.documents
            if host.rollout is not None and document.revision_id <= host.rollout.revision_id
        ):
            self._store(None)
            return
        if self._due[0] != request.id:
            self._due = request.id, now
        alive = {member for member, health in host.view().health.items() if health <= 1}
        if now - self._due[1] >= start_delay_s(host.id, author, alive):
            with suppress(ConflictError):
                self.propose(
                    request.target,
                    why=request.reason,
                    policy=request.policy,
                    despite=request.despite_quarantine,
                    change_id=request.id,
                )
            self._store(None)

    # --- The replicated record of the queued request

    def _store(self, request: QueuedRequest | None) -> None:
        self.learn((self.record[0] + 1, self._host.id, request))
        self._host.fleet.broadcast(self._host, ("next", self.record))

    def learn(self, record: QueueRecord) -> None:
        """Adopt a record if it is newer than the local one."""
        if record[:2] > self.record[:2]:
            self.record = record

    # --- Requests

    def get_active_rollback(self) -> Rollout | None:
        """Return the current rollout if it is rolling back."""
        rollout = self._host.rollout
        is_rolling_back = (
            rollout is not None
            and rollout.open
            and RolloutProgress(rollout, b"", LocalState(), self._host.view()).is_rolling_back
        )
        return rollout if is_rolling_back else None

    def propose(
        self,
        target: RolloutTarget,
        *,
        why: str = "",
        policy: Policy | None = None,
        despite: bool = False,
        settled: bool = False,
        change_id: str = "",
    ) -> None:
        """Start a rollout to `target`, or queue the request if a rollback is in progress."""
        host, rollback = self._host, self.get_active_rollback()
        previous = (
            predict_rollback_result(rollback, host.view(), wall_s=0.0)
            if rollback is not None
            else host.rollout
        )
        proposal = propose(
            GROUP,
            target,
            before=previous,
            candidates=host.candidates(),
            policy=policy or host.fleet.policy,
            change_id=change_id or self._new_id(),
            by=host.name,
            why=why,
            at=0.0,
            despite=despite,
            going=previous.target if previous is not None and previous.open else None,
            settled=settled,
        )
        if rollback is not None:
            request = QueuedRequest(
                group=GROUP,
                id=proposal.id,
                target=target,
                author=host.name,
                reason=why,
                policy=policy,
                despite_quarantine=despite,
            )
            self._store(request.merged_with(self.record[2]))
            host.fleet.note(host, f"keeps the request for {target}")
            return
        self._begin(
            proposal,
            lambda: self.propose(target, why=why, policy=policy, despite=despite, settled=settled),
        )

    def undo(self) -> None:
        """Roll back a finished rollout, as an operator would."""
        rollout = self._host.rollout
        documents = self._host.fleet.documents
        good_state = (
            find_last_good_state(
                [document for document in documents if document.revision_id <= rollout.revision_id],
                rollout.desired,
            )
            if rollout is not None
            else None
        )
        if rollout is not None and rollout.result is Result.DONE and good_state is not None:
            self._undo(good_state)

    def _undo(self, good_state: RolloutTarget) -> None:
        host = self._host
        assert host.rollout is not None
        why = "a rollback"
        proposal = build_undo_rollout(
            host.rollout,
            good_state,
            candidates=host.candidates(),
            change_id=self._new_id(),
            by=host.name,
            why=why,
            proposed_at=0.0,
        )
        self._begin(proposal, lambda: self._undo(good_state))

    def _new_id(self) -> str:
        host = self._host
        host.number += 1
        return generate_rollout_id(
            GROUP,
            host.rollout.revision_id.revision if host.rollout is not None else 0,
            host.id,
            str(host.number).encode(),
        )

    def _begin(self, rollout: Rollout, retry: Callable[[], None]) -> None:
        replaced, self.pending_proposal = self._host.rollout, None
        self._host.write(rollout)
        assert self._host.rollout is not None
        self.pending_proposal = self._host.rollout, replaced, retry

    def command(self, **changes: Any) -> None:
        """Change an unfinished rollout, or raise ConflictError if that would cancel a rollback."""
        rollout = self._host.rollout
        if rollout is not None and rollout.open:
            proposal = rollout.with_command(f"{self._host.name} says {changes}", **changes)
            if self.get_active_rollback() is not None:
                refuse_to_cancel(rollout, proposal)
            self._host.write(proposal)

    def retry(self) -> None:
        """Start a new attempt, or queue one if the current attempt is rolling back."""
        rollout = self._host.rollout
        assert rollout is not None
        if rollout.open and self.get_active_rollback() is None:
            self.command(attempt=rollout.attempt + 1, mode=Mode.FORWARD, alarm_reason="")
        else:
            self.propose(rollout.target, why="once more", despite=True)
