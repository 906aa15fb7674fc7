"""The client's steps to lock a ring, to change its operators, and to unlock it."""

from __future__ import annotations

from typing import Final, Protocol

from msgspec.structs import replace

from steadlib.errors import ConflictError, TrustError
from supervisor.base import clock
from supervisor.base.control.messages import Reply, Request
from supervisor.model.lock.operator_list import OperatorList
from supervisor.model.messages.lock import ApplyLock, DraftLock, LockDraft, LockStatus
from supervisor.ring.lock.client import sign_list

ATTEMPTS: Final = 3  # The ring may change while the operator enters a passphrase.


class Send(Protocol):
    def __call__(self, request: Request[Reply], /) -> Reply: ...


def replace_operators(send: Send, wanted: OperatorList | None) -> LockStatus:
    """Lock the ring for the wanted operators, or unlock it if `wanted` is None."""
    for _ in range(ATTEMPTS - 1):
        try:
            return send(ApplyLock(_sign_successor(send(DraftLock()), wanted)))
        except ConflictError as error:
            if not error.data.get("stale"):
                raise
    return send(ApplyLock(_sign_successor(send(DraftLock()), wanted)))


def _sign_successor(draft: LockDraft, wanted: OperatorList | None) -> OperatorList:
    current = draft.current
    # With the highest possible generation, the list could never be replaced.
    if draft.successor.generation > clock.wall():
        raise TrustError("the host", "sent an implausible draft", next="use another host")
    if wanted is None:
        # The list keeps its operators, because each list is signed by one of its own.
        successor = replace(draft.successor, operators=current.operators, is_locked=False, pages=())
    else:
        successor = replace(
            draft.successor,
            operators=wanted.operators,
            open_groups=wanted.open_groups,
            is_locked=True,
        )
    keys = successor.list_administrators()
    if current.is_locked:
        keys = [key for key in keys if current.is_administrator(key)]
    if not keys:
        raise ConflictError(
            "the new operator list",
            "keeps none of the current administrators",
            next=(
                "add the new key first, then remove the old one with the new key; if all keys are "
                "lost, run stead ring lock --pin FILE on every host"
            ),
        )
    return sign_list(successor, keys)
