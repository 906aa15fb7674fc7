"""Wait until the hosts of a fleet or a project have confirmed the ring's operators.

A member that has not *confirmed* the list may still admit a removed operator. Two kinds do not
count, because a fleet or project could otherwise never get rid of them: a member that is being
expelled, and an unreachable one that the file does not list, such as a terminated instance.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

from msgspec import Struct

from steadlib.errors import ErrorCode, UnavailableError
from steadlib.listing import summarize_names
from steadlib.polling import poll_until
from supervisor.model.messages.lock import LockStatus

WAIT_S: Final = 30.0  # A list normally reaches every host within a second.
POLL_S: Final = 1.0


class RingHost(Struct, frozen=True, kw_only=True):
    name: str
    label: str  # The name in messages.
    member_id: str
    is_reachable: bool


def select_unconfirmed(
    lock: LockStatus,
    hosts: Iterable[RingHost],
    listed_ids: Collection[str],
    leaving_ids: Collection[str] = (),
) -> list[RingHost]:
    return [
        host
        for host in hosts
        if f"{host.name} ({host.member_id[:8]})" in lock.unconfirmed
        if host.member_id in listed_ids or (host.is_reachable and host.member_id not in leaving_ids)
    ]


def await_confirmation(
    fetch_unconfirmed: Callable[[], Sequence[RingHost]], *, outcome: str, next_step: str
) -> None:
    """Raise UnavailableError if a host stays unconfirmed. `outcome` says what has succeeded."""
    for _ in poll_until(time.monotonic() + WAIT_S, POLL_S):
        hosts = fetch_unconfirmed()
        if not any(host.is_reachable for host in hosts):
            break
    if hosts:
        raise UnavailableError(
            summarize_names([host.label for host in hosts]),
            f"did not confirm the operators, and may still admit a removed one; {outcome}",
            next=next_step,
            error_code=ErrorCode.CHANGE_UNCONFIRMED,
            hosts=[host.name for host in hosts],
        )
