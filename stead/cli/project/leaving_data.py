"""Start the services whose data is on a lost host, which `--leave-data` has given up.

Once their revision is published, these services wait for an operator's decision.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from contextlib import suppress

from stead.apply.ring import Ring
from stead.plan.placement import place_services
from stead.plan.ring_state import RingState
from steadlib.cli.console import say
from steadlib.errors import ConflictError, NotFoundError
from steadlib.polling import poll_until
from supervisor.fleet.data.messages import AcceptData


def accept_missing_data(ring: Ring, services: Collection[str], wait_s: float) -> None:
    """Make that decision on each of their hosts. The wait for the revision reports any failure."""
    pending = list(services)
    for _ in poll_until(time.monotonic() + wait_s, 1.0):
        state = ring.fetch_state()
        pending = [name for name in pending if not _try_to_accept(ring, state, name)]
        if not pending:
            return


def _try_to_accept(ring: Ring, state: RingState, name: str) -> bool:
    """Return whether the service needs no further decision, which a backup can also achieve."""
    member_ids = place_services(state.fleet.declaration, state).get(name, set())
    waiting = set(member_ids).difference(state.get_group(state.get_declared_group(name)).serving)
    for member_id in sorted(waiting):
        with suppress(ConflictError, NotFoundError):  # The host is not waiting yet.
            say(f"the data of {name} has {ring.send_to(member_id, AcceptData(service=name))}")
            waiting.remove(member_id)
    return not waiting
