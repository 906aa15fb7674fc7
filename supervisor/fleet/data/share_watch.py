"""Probe a service's share again and again, in a process whose hanging does not block this one."""

from __future__ import annotations

import asyncio
import secrets
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from supervisor.api.host import Host
from supervisor.backups.shares import probe
from supervisor.base import clock
from supervisor.base.condition import wait_for_event
from supervisor.fleet.core.shared_data_rules import Fault, Probe, ProbeRequest
from supervisor.fleet.data.temporary_files import LASTING_S
from supervisor.model.disk_space import DiskSpace

INTERVAL_S: Final = 5.0
TIMEOUT_S: Final = 30.0  # A shorter limit would stop the services of a host that is only busy.
CONFIRM_DELAY_S: Final = 1.0
# A process that waits for a FUSE server cannot be killed, so such processes must not pile up.
PROCESSES_MAX: Final = 4


async def run_probe(request: ProbeRequest) -> Probe:
    """Return the result. If this is cancelled, it ends only when the killed process has exited."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-I", "-S", probe.__file__, msgspec.json.encode(request)),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        cwd="/",
    )
    try:
        output, _ = await process.communicate()
    except asyncio.CancelledError:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
        raise
    return msgspec.json.decode(output, type=Probe)


class ShareWatch:
    """The latest probe of one service's share.

    An *epoch* is any value after whose change the earlier probes are outdated, although they still
    show that the share works.
    """

    def __init__(self, host: Host, name: str, wake: Callable[[], None]) -> None:
        self._host, self._name, self._wake = host, name, wake
        self._task: asyncio.Task[None] | None = None
        self._runs: set[asyncio.Task[Probe]] = set()
        self._is_due = asyncio.Event()
        self._wanted: tuple[ProbeRequest, object] | None = None
        self._probed: tuple[ProbeRequest, object] | None = None
        self._result: Probe | None = None
        self._files_since: float | None = None
        self.challenge = secrets.token_hex(8)
        self.space: DiskSpace | None = None  # This is None unless the share is attached.

    def get_result(self, directory: str, share_id: str) -> Probe | None:
        if self._probed is None:
            return None
        request, _ = self._probed
        return (
            self._result if (request.directory, request.share_id) == (directory, share_id) else None
        )

    def has_probed_in(self, epoch: object) -> bool:
        return self._probed is not None and self._probed[1] == epoch

    @property
    def has_lasting_files(self) -> bool:
        return self._files_since is not None and clock.now() >= self._files_since + LASTING_S

    def ensure(self, request: ProbeRequest, epoch: object) -> None:
        if (request, epoch) != self._wanted:
            self._wanted = (request, epoch)
            self._is_due.set()
        if self._task is None:
            self._task = self._host.tasks.create_task(self._run(), name=f"share of {self._name}")

    def stop(self) -> None:
        """End the probes, and forget their results."""
        if self._task is not None:
            self._task.cancel()
        self._task = self._wanted = self._probed = self._result = self._files_since = None
        self.space = None

    async def _run(self) -> None:
        while (wanted := self._wanted) is not None:
            self._is_due.clear()
            request = replace(wanted[0], challenge=self.challenge)
            try:
                self._record(await self._probe_and_confirm(request), (request, wanted[1]))
            except (OSError, msgspec.DecodeError) as error:  # This says nothing about the share.
                message = f"its share cannot be probed: {error}"
                self._host.journal.write("service", self._name, message, level="warning")
            await wait_for_event(self._is_due, INTERVAL_S)

    async def _probe_and_confirm(self, request: ProbeRequest) -> Probe:
        """Return a probe's result. A single error, such as a stale file handle, does not count."""
        if (result := await self._probe(request)).fault is not Fault.FAILING:
            return result
        await asyncio.sleep(CONFIRM_DELAY_S)
        return await self._probe(request)

    async def _probe(self, request: ProbeRequest) -> Probe:
        if len(self._runs) >= PROCESSES_MAX:
            return Probe(fault=Fault.HUNG)
        run = asyncio.ensure_future(run_probe(request))
        self._runs.add(run)
        run.add_done_callback(self._runs.discard)
        try:
            await asyncio.wait([run], timeout=TIMEOUT_S)
            return run.result() if run.done() else Probe(fault=Fault.HUNG)
        finally:
            run.cancel()

    def _record(self, result: Probe, probed: tuple[ProbeRequest, object]) -> None:
        previous, self.space = self._result, result.space
        result = replace(result, space=None)  # It changes all the time, and no step depends on it.
        has_lost_share = result.fault is not None and (previous is None or previous.fault is None)
        if has_lost_share or (previous and previous.is_attached and not result.is_attached):
            self.challenge = secrets.token_hex(8)  # The next mount must be confirmed anew.
        if not result.has_files:
            self._files_since = None
        elif self._files_since is None:
            self._files_since = clock.now()
        if (result, probed) != (previous, self._probed):
            self._result, self._probed = result, probed
            self._wake()

    @property
    def written_challenge(self) -> str:
        """The challenge that the latest probe has left on the share, or ""."""
        if self._probed is None or self._result is None:
            return ""
        is_written = self._result.fault is None and not self._result.is_attached
        return self.challenge if is_written and self._probed[0].challenge == self.challenge else ""
