"""The client's steps to lock a ring, to change its operators, and to unlock it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from msgspec.structs import replace

from steadlib.errors import ConflictError, TrustError
from supervisor.base import clock
from supervisor.base.control.messages import Request
from supervisor.model.lock.operator_list import OperatorList
from supervisor.model.lock.operators_file import resolve_open_groups
from supervisor.model.messages.lock import ApplyLock, DraftLock, LockDraft, LockStatus
from supervisor.ring.lock.client import sign_list

ATTEMPTS: Final = 3  # The ring may change while the operator enters a passphrase.


class Send(Protocol):
    def __call__[Reply](self, request: Request[Reply], /) -> Reply: ...


def replace_operators(
    send: Send, wanted: OperatorList, review: Callable[[Sequence[str]], None]
) -> LockStatus:
    """Lock the ring for the wanted operators, or unlock it if `wanted` is not locked.

    `review` is told what the list takes away before it is signed, and may raise an error.
    """
    reviewed: Sequence[str] | None = None

    def attempt() -> LockStatus:
        nonlocal reviewed
        draft = send(DraftLock(wanted))
        successor, keys = _build_successor(draft, wanted)
        if (effects := _describe_effects(draft, successor, wanted)) != reviewed:
            review(effects)
            reviewed = effects
        return send(ApplyLock(sign_list(successor, keys)))

    for _ in range(ATTEMPTS - 1):
        try:
            return attempt()
        except ConflictError as error:
            if not error.data.get("stale"):
                raise
    return attempt()


def _describe_effects(draft: LockDraft, successor: OperatorList, wanted: OperatorList) -> list[str]:
    """Describe what a list takes away, and what it contains only because the host says so."""
    effects = list(draft.removals)
    if successor.is_locked:
        inherited = (group for group in successor.open_groups if group not in wanted.open_groups)
        effects += [f"keep {group} open to any host" for group in inherited]
    return effects


def _build_successor(draft: LockDraft, wanted: OperatorList) -> tuple[OperatorList, list[str]]:
    """Return the unsigned list, and the keys that may sign it."""
    current = draft.current
    # With the highest possible generation, the list could never be replaced.
    if draft.successor.generation > clock.wall():
        raise TrustError("the host", "sent an implausible draft", next="use another host")
    successor = replace(
        draft.successor, open_groups=resolve_open_groups(current.open_groups, wanted)
    )
    if not wanted.is_locked:
        # The list keeps its operators, because each list is signed by one of its own.
        successor = replace(successor, operators=current.operators, is_locked=False, pages=())
    else:
        successor = replace(successor, operators=wanted.operators, is_locked=True)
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
    return successor, keys
