"""Raise the format of the state directory once its ring is locked (see holder/state_format.py)."""

from __future__ import annotations

import asyncio
import math
from pathlib import Path

from steadlib.files import make_dirs, translate_os_errors, write_atomic
from supervisor.api.host import Host
from supervisor.base.condition import ChangeWatch
from supervisor.holder.state_format import MARKER_CONTENT, get_marker_path, is_marked
from supervisor.model.lock.operator_list import NEVER_LOCKED


async def mark_locked_state(host: Host) -> None:
    """Wait for a lock or a pin, and write the marker. Proofs outlast the lock, so it stays.

    This runs only after a successful startup, so a failed upgrade leaves the format as it was.
    """
    state_dir = str(host.settings.root.sup)
    marker = Path(get_marker_path(state_dir))
    if host.ring.lock.operators == NEVER_LOCKED and is_marked(state_dir):
        with translate_os_errors(marker):  # The ring's state has been deleted.
            await asyncio.to_thread(marker.unlink)
    changes = ChangeWatch(host.sync.services_notified)
    while host.ring.lock.operators == NEVER_LOCKED:
        await changes.wait_until_due(math.inf)
        changes.consume_if_due()
    if not is_marked(state_dir):
        make_dirs(marker.parent, mode=0o700)
        write_atomic(marker, MARKER_CONTENT, mode=0o600)
