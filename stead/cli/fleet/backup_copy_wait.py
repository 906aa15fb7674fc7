"""Wait until the copy hosts have the backups that a command has just made."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

from stead.apply.ring import Ring
from stead.plan.ring_state import RingState
from steadlib.cli.console import say
from steadlib.errors import UnavailableError
from steadlib.listing import summarize_names
from steadlib.polling import poll_until
from supervisor.fleet.core.backup_copy_rules import choose_copy_hosts
from supervisor.fleet.core.data_reports import DataStatus, HeldCopy
from supervisor.fleet.messages import GetFleet

COPY_WAIT_S: Final = 120.0
POLL_S: Final = 0.5


def await_copies(ring: Ring, state: RingState, saved: Sequence[DataStatus]) -> None:
    """Raise UnavailableError if a reachable copy host fails. A long transfer continues alone."""
    pending = {
        (status.service, host): status.saved
        for status in saved
        for host in choose_copy_hosts(state.fleet.declaration, status.service)
        if host != status.saved_by and not status.separate_hosts and state.is_reachable(host)
    }
    if not pending:
        return
    hosts = summarize_names(state.name_members({host for _, host in pending}))
    say(f"copying the backup to {hosts}")
    for _ in poll_until(time.monotonic() + COPY_WAIT_S, POLL_S):
        copies = {
            (status.service, host): copy
            for status in ring.send(GetFleet()).data
            for host, copy in status.copies.items()
        }
        pending = {
            key: at for key, at in pending.items() if copies.get(key, HeldCopy()).followed < at
        }
        if not pending:
            return
    for service, host in pending:
        if problem := copies.get((service, host), HeldCopy()).problem:
            cause = f"is saved, but not copied to {state.name_members([host])[0]}: {problem}"
            raise UnavailableError(f"the backup of {service}", cause)
    say(f"the copy to {hosts} continues in the background")
