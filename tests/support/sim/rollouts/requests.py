"""The requests of one host of the simulator: proposals, commands, and requests that the ring keeps
while a rollout goes back.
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
KeptRecord = tuple[int, bytes, QueuedRequest | None]  # revision, author


class Requests:
    """`record` is on disk, all else in memory."""

    def __init__(self, host: Host) -> None:
        self._host = host
        # its proposal, the replaced revision, the author
        self.wish: tuple[Rollout, Rollout | None, Callable[[], None]] | None = None
        self.record: KeptRecord = (0, b"", None)
        self._due: tuple[str, float] = "", 0.0

    # --- called when the host looks

    def look(self) -> None:
        """Repeat the request that was replaced, and start a kept one."""
        host, wish = self._host, self.wish
        if wish is not None and host.change is not None:
            made, over, again = wish
            if was_overwritten(made, over, host.change) or (
                host.change.id == made.id and has_only_inherited_failures(host.change, host.view())
            ):
                self.wish = None
                # another host proposes the same, or the prerequisite has gone
                with suppress(ConflictError):
                    again()
        self._start_kept()

    def _start_kept(self) -> None:
        host, (_, author, request) = self._host, self.record
        if request is None or self.going_back() is not None:
            return
        now = host.fleet.world.now
        if any(
            each.id == request.id
            for each in host.fleet.documents
            if host.change is not None and each.revision_id <= host.change.revision_id
        ):
            self._store(None)
            return
        if self._due[0] != request.id:
            self._due = request.id, now
        alive = {each for each, health in host.view().health.items() if health <= 1}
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

    # --- the record of the kept request

    def _store(self, request: QueuedRequest | None) -> None:
        self.learn((self.record[0] + 1, self._host.id, request))
        self._host.fleet.broadcast(self._host, ("next", self.record))

    def learn(self, record: KeptRecord) -> None:
        if record[:2] > self.record[:2]:
            self.record = record

    # --- requests

    def going_back(self) -> Rollout | None:
        change = self._host.change
        goes = (
            change is not None
            and change.open
            and RolloutProgress(change, b"", LocalState(), self._host.view()).is_rolling_back
        )
        return change if goes else None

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
        host, back = self._host, self.going_back()
        before = (
            predict_rollback_result(back, host.view(), wall_s=0.0)
            if back is not None
            else host.change
        )
        made = propose(
            GROUP,
            target,
            before=before,
            candidates=host.candidates(),
            policy=policy or host.fleet.policy,
            change_id=change_id or self._new_id(),
            by=host.name,
            why=why,
            at=0.0,
            despite=despite,
            going=before.target if before is not None and before.open else None,
            settled=settled,
        )
        if back is not None:
            request = QueuedRequest(
                group=GROUP,
                id=made.id,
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
            made,
            lambda: self.propose(target, why=why, policy=policy, despite=despite, settled=settled),
        )

    def undo(self) -> None:
        """An operator restores the previous state after the end of a rollout."""
        change = self._host.change
        documents = self._host.fleet.documents
        good = (
            find_last_good_state(
                [each for each in documents if each.revision_id <= change.revision_id],
                change.desired,
            )
            if change is not None
            else None
        )
        if change is not None and change.result is Result.DONE and good is not None:
            self._undo(good)

    def _undo(self, good: RolloutTarget) -> None:
        host = self._host
        assert host.change is not None
        why = "a rollback"
        made = build_undo_rollout(
            host.change,
            good,
            candidates=host.candidates(),
            change_id=self._new_id(),
            by=host.name,
            why=why,
            proposed_at=0.0,
        )
        self._begin(made, lambda: self._undo(good))

    def _new_id(self) -> str:
        host = self._host
        host.number += 1
        return generate_rollout_id(
            GROUP,
            host.change.revision_id.revision if host.change is not None else 0,
            host.id,
            str(host.number).encode(),
        )

    def _begin(self, change: Rollout, again: Callable[[], None]) -> None:
        over, self.wish = self._host.change, None
        self._host.write(change)
        assert self._host.change is not None
        self.wish = self._host.change, over, again

    def command(self, **changes: Any) -> None:
        """An operator's command for an open rollout. ConflictError: it would cancel a way back."""
        change = self._host.change
        if change is not None and change.open:
            made = change.with_command(f"{self._host.name} says {changes}", **changes)
            if self.going_back() is not None:
                refuse_to_cancel(change, made)
            self._host.write(made)

    def retry(self) -> None:
        """Begin a new attempt; while the present one goes back, afterwards."""
        change = self._host.change
        assert change is not None
        if change.open and self.going_back() is None:
            self.command(attempt=change.attempt + 1, mode=Mode.FORWARD, alarm_reason="")
        else:
            self.propose(change.target, why="once more", despite=True)
