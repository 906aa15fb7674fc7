"""Carry this host's leases and votes over an upgrade or a crash of its supervisor.

To the other electors, either then looks like a suspended process, which the algorithm
tolerates. That is safe only if nothing has voted on this host in the meantime:

- A supervisor saves the state before it publishes a vote, or else deletes the file.
- The new supervisor deletes the file before it uses the state.
- The state expires before a supervisor that ignores the file would vote again.
- The holder process must be the same, so that the saved times refer to the same clock.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from steadlib.errors import SteadError
from steadlib.files import read_optional, write_atomic
from steadlib.limits import MIB
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode, encode
from supervisor.cluster.lease.core.lease import PausedLease

FILE_NAME: Final = "paused-leases"
FILE_MAX: Final = MIB  # A lease takes about 500 bytes.


class PausedLeases(Struct, frozen=True):
    holder: str
    saved_at: float
    by_group: dict[str, PausedLease]


def save(directory: Path, leases: PausedLeases) -> bool:
    """Replace or else delete the saved leases. Return False if outdated ones may remain."""
    path = directory / FILE_NAME
    with suppress(SteadError, OSError):
        # The leases are void after a reboot, so they need not reach the disk.
        write_atomic(path, encode(to_plain(leases)), mode=0o600, durable=False)
        return True
    with suppress(OSError):
        path.unlink(missing_ok=True)
        return True
    return False


def take(directory: Path, holder: str, now: float) -> Mapping[str, PausedLease]:
    """Delete the saved leases, and return those that may be resumed."""
    path = directory / FILE_NAME
    try:
        if (data := read_optional(path, limit=FILE_MAX)) is None:
            return {}
        path.unlink()
        saved = from_plain(decode(data, thing=str(path)), PausedLeases, thing=str(path))
    except SteadError, OSError:
        return {}  # The electors then abstain, as they do after a reboot.
    if not holder or saved.holder != holder:
        return {}
    return {
        group: lease
        for group, lease in saved.by_group.items()
        if now < saved.saved_at + lease.electorate.lease_s
    }
