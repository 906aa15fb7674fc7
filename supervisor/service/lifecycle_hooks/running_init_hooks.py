"""Track the init and release hooks that the holder runs for this host's services.

The hooks are children of the holder, so they survive a supervisor restart. A new supervisor finds
them in the holder and tells them apart from service processes. They stay unclaimed until their
service takes them over. See init_hook.py for how a single hook is run.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Final

from steadlib.errors import SteadError
from steadlib.limits import SHUTDOWN_TIMEOUT_S
from supervisor.base.condition import ChangeCondition
from supervisor.holder.client.connection import Exited, HolderClient
from supervisor.holder.protocol import HeldProcess
from supervisor.model.storage.spec_store import SpecDir
from supervisor.service.run.process import KILL, TERM, send_stop_signal
from supervisor.service.run.timeout import limit_running_time

# The separator between a service name, which cannot contain "@", and the hash of its init or
# release hook.
SEPARATOR: Final = "@init."
RELEASE_PREFIX: Final = "release-"  # The prefix of a release hook's hash.


class InitHookRegistry:
    """The registry of the init and release hooks in the holder."""

    def __init__(self, holder: HolderClient, specs: SpecDir, tasks: asyncio.TaskGroup) -> None:
        self._holder, self._specs, self._tasks = holder, specs, tasks
        # The hooks that a previous supervisor started, keyed by service.
        self._unclaimed: dict[str, list[HeldProcess]] = {}
        self._exits: dict[str, Exited] = {}  # Exit events, keyed by start ID.
        self._changed = ChangeCondition()

    def register_if_hook(self, process: HeldProcess) -> bool:
        """Register a process from the holder if it is a hook, and return whether it is.

        The hook is stopped if its service should not be running.
        """
        name, separator, _ = process.service.partition(SEPARATOR)
        if not separator:
            return False
        scan = self._specs.read_changes()
        spec = scan.specs.get(name)
        has_unreadable_spec = name in scan.errors
        if has_unreadable_spec or (spec is not None and spec.should_run):
            self._unclaimed.setdefault(name, []).append(process)
        else:
            self._tasks.create_task(self._terminate(process), name=f"{process.service} end")
        return True

    def claim(self, service: str, hook: str | None = None) -> list[HeldProcess]:
        """Hand a service's unclaimed hooks over to it, optionally filtered by hook name."""
        hooks = self._unclaimed.pop(service, [])
        remaining = [process for process in hooks if hook not in (None, get_hook_name(process))]
        if remaining:
            self._unclaimed[service] = remaining
        return [process for process in hooks if process not in remaining]

    def has_unclaimed(self, service: str, hook: str | None = None) -> bool:
        """Return whether a service has unclaimed hooks, optionally filtered by hook name."""
        return any(
            hook in (None, get_hook_name(process)) for process in self._unclaimed.get(service, ())
        )

    def abandon(self, service: str) -> None:
        """Stop the hooks of a service that was stopped before it claimed them."""
        for process in self.claim(service):
            self._tasks.create_task(self._terminate(process), name=f"{process.service} end")

    def record_exit(self, event: Exited) -> bool:
        """Record an exit event if it belongs to a hook, and return whether it does."""
        name, separator, _ = event.service.partition(SEPARATOR)
        if not separator:
            return False
        hooks = self._unclaimed.get(name, [])
        for index, process in enumerate(hooks):
            if process.start_id == event.start_id:
                hooks[index] = _mark_exited(process, event)
        self._exits[event.start_id] = event
        self._changed.notify_all()
        return True

    async def wait_for_exit(self, start_id: str, timeout_s: float | None) -> Exited | None:
        """Wait for a hook to exit and return the event, or None on timeout."""
        with suppress(TimeoutError):
            async with limit_running_time(timeout_s):
                while start_id not in self._exits:
                    await self._changed.wait()
        return self._exits.pop(start_id, None)

    async def _terminate(self, process: HeldProcess) -> None:
        """Stop an unneeded hook with SIGTERM, followed by SIGKILL after a grace period."""
        holder = self._holder
        with suppress(SteadError):
            if process.running:
                for signal_number in (TERM, KILL):
                    await send_stop_signal(holder, process.service, process.start_id, signal_number)
                    if await self.wait_for_exit(process.start_id, SHUTDOWN_TIMEOUT_S) is not None:
                        break
            await holder.forget(process.service, process.start_id)


def get_hook_name(process: HeldProcess) -> str:
    return "release" if f"{SEPARATOR}{RELEASE_PREFIX}" in process.service else "init"


def _mark_exited(process: HeldProcess, event: Exited) -> HeldProcess:
    return replace(
        process,
        running=False,
        code=event.code,
        signal=event.signal,
        unknown=event.is_status_unknown,
        cause=event.cause,
        cause_code=event.cause_code,
    )
