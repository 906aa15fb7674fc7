"""Wait until the copy hosts have the backups that a command has just made."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stead.apply.ring import Ring
from stead.plan.ring_state import RingState
from steadlib.cli.console import say
from steadlib.errors import UnavailableError, joined
from steadlib.listing import summarize_names
from supervisor.fleet.core.backup_copy_rules import choose_copy_hosts
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.data.messages import AwaitBackupCopies
from supervisor.model.backups.source_paths import is_on_hosts

COPY_WAIT_S: Final = 120.0


def await_copies(ring: Ring, state: RingState, saved: Sequence[DataStatus]) -> None:
    """Raise UnavailableError if a reachable copy host fails. A long transfer continues alone."""
    errors = []
    for status in saved:
        copy_hosts = choose_copy_hosts(state.fleet.declaration, status.service)
        hosts = [key for key in copy_hosts if key != status.saved_by and state.is_reachable(key)]
        if not hosts or status.separate_hosts or not is_on_hosts(status.place):
            continue
        names = summarize_names(state.name_members(hosts))
        say(f"{status.service}: copying the backup to {names}")
        request = AwaitBackupCopies(
            service=status.service, saved=status.saved, hosts=hosts, wait_s=COPY_WAIT_S
        )
        behind = ring.send(request)
        if problem := max(behind.values(), default=""):
            cause = f"is saved, but not copied to {names}: {problem}"
            errors.append(UnavailableError(f"the backup of {status.service}", cause))
        elif behind:
            say(f"{status.service}: the copy continues in the background")
    if errors:
        raise joined(errors)
