"""Prepare the ring and the service records for the next supervisor when Stead's version changes.

This happens when the holder is replaced by another version. A service record is the file in which
the supervisor keeps a service's state across restarts.

- The other hosts learn that this one will be silent for a moment, and its leases are passed on.
- The records contain digests of the inputs from which each service's files were rendered. The next
  version uses them to distinguish a real change from a difference in its own rendering.
- This supervisor has lost its holder and is about to exit. Nothing here waits for long, and a
  record that cannot be written is skipped.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from steadlib.errors import SteadError, UnavailableError
from steadlib.linux import procfs
from supervisor.api.feature_hooks import HOOKS
from supervisor.base import clock
from supervisor.holder.client.connection import HolderClient
from supervisor.model.template_rendering.other_version import (
    digest_inputs,
)

if TYPE_CHECKING:
    from supervisor.api.host import Host

# How long to wait for the new holder, which kills this supervisor after SUPERVISOR_EXIT_TIMEOUT_S.
SUCCESSOR_WAIT_S: Final = 3.0
POLL_S: Final = 0.02
ANNOUNCE_MAX_S: Final = 1.0  # The longest wait for the other hosts, under the same time limit.


async def hand_over(host: Host) -> None:
    """Prepare for the next supervisor if the holder is being replaced by another version."""
    next_holder = await _wait_for_next_holder(host)
    if next_holder is None:
        return
    for feature in HOOKS:
        feature.announce_exit(host, "its supervisor is being upgraded; services keep running")
    host.ring.announce_pause()
    host.leases.renew_all()
    await asyncio.sleep(min(host.ring.propagation_s, ANNOUNCE_MAX_S))
    host.leases.pause(next_holder)
    _update_service_records(host)
    for feature in HOOKS:
        await feature.before_upgrade(host)


def _update_service_records(host: Host) -> None:
    for service in host.services.values():
        rendering = service.run.rendering
        if rendering is None or service.run.prepared is None or not service.is_up_to_date:
            continue
        # On failure, the next supervisor compares the release and configuration instead.
        with suppress(SteadError, OSError):
            inputs = digest_inputs(service.spec, host.sys, host.sync.render_census, rendering)
            service.records.save(inputs=inputs)


async def _wait_for_next_holder(host: Host) -> HolderClient | None:
    """Wait for the re-executed holder and return a connection, or None if there is none."""
    old_holder = host.holder.info
    deadline = clock.now() + SUCCESSOR_WAIT_S
    while old_holder is not None and clock.now() < deadline and procfs.is_alive(old_holder.pid):
        with suppress(UnavailableError, TimeoutError):
            async with asyncio.timeout(deadline - clock.now()):
                client = await HolderClient.connect(host.settings.holder_socket)
                info = await client.hello()
                # A holder's `upgrade_count` changes when it re-executes itself.
                return client if info.upgrade_count != old_holder.upgrade_count else None
        await asyncio.sleep(POLL_S)
    return None
