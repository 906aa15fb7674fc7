"""Run the init and release hooks in the holder, so that they outlive the supervisor.

These hooks may spend an hour migrating a database.

- The holder tracks a hook as `SERVICE@init.MARK`, where MARK is a hash of the release and the
  hook's script. A new supervisor that finds such a hook waits for it to exit. It uses the result if
  the hash matches the hook that is due now. If the hash differs or the result is unknown, the hook
  runs again.
- A hook keeps running when the supervisor exits. When it times out or the service is stopped, it
  receives SIGTERM, followed by SIGKILL after the service's stop timeout.
- Background processes that a hook leaves behind keep running until the service's next init hook
  starts (see steadlib/linux/leftover_processes.py).
"""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from hart.runtime.hook_timeouts import resolve_timeout_s
from steadlib.cli.duration import describe_duration
from steadlib.errors import SteadError, UnavailableError
from steadlib.limits import HOOK_LOG_KEEP, KILL_RETRY_S, LOG_QUOTE_CHARS
from steadlib.linux.leftover_processes import Program, may_keep_running
from supervisor.base.text import one_line
from supervisor.holder.client.connection import Exited, build_exit_event
from supervisor.holder.protocol import CauseCode, HeldProcess
from supervisor.model.template_rendering.release import PreparedRelease
from supervisor.service.lifecycle_hooks.running_init_hooks import RELEASE_PREFIX, SEPARATOR
from supervisor.service.logs.reader import read_last_output
from supervisor.service.run.hook_runner import (
    HookOutcome,
    append_note,
    create_habitat_symlinks,
    describe_run_exit,
)
from supervisor.service.run.process import (
    KILL,
    TERM,
    age_s,
    build_start_request,
    remove_from_holder,
    report_kill,
    send_stop_signal,
)

if TYPE_CHECKING:
    from supervisor.service.instance import Service

HOOK: Final = "init"


def build_holder_name(service: str, release: str, script: bytes, hook: str = HOOK) -> str:
    """Return the name under which the holder tracks an init or release hook."""
    digest = hashlib.blake2b(release.encode() + b" " + script, digest_size=6).hexdigest()
    prefix = "" if hook == HOOK else RELEASE_PREFIX
    return f"{service}{SEPARATOR}{prefix}{digest}"


class InitHook:
    """The runner for a service's init hook or, depending on `hook`, its release hook."""

    def __init__(self, service: Service, hook: str = HOOK) -> None:
        self._service, self._hook = service, hook
        self._running: HeldProcess | None = None
        # A signal that was requested before the hook started.
        self._pending_signal: int | None = None
        self._was_signalled = False  # Whether the running hook has been signalled.

    @property
    def progress(self) -> str:
        """A status message with the running hook's duration and last line of output."""
        service, process = self._service, self._running
        if process is None or service.run.prepared is None:
            return ""
        last_line = self._read_last_line(service.run.prepared, process)
        message = f"the {self._hook} hook has been running for {describe_duration(age_s(process))}"
        if last_line:
            message += f"; last line: {last_line}"
        return message

    async def run(self) -> HookOutcome | None:
        """Run the hook to completion, or wait for one that a previous supervisor started.

        Return None if the release has no such hook. Cancelling the call leaves the hook running.
        """
        if (adopted_outcome := await self._finish_adopted()) is not None:
            return adopted_outcome
        service, prepared = self._service, self._service.run.prepared
        assert prepared is not None
        if self._hook not in prepared.templates.hooks:
            return None
        create_habitat_symlinks(self._get_log_path(prepared))
        command = [str(prepared.service_dir / "hooks" / self._hook)]
        request = build_start_request(
            service.host,
            prepared,
            command,
            service.hooks.environment(),
            log=self._hook,
            log_keep=HOOK_LOG_KEEP,
        )
        try:
            process = await service.host.holder.start(self._get_holder_name(prepared), request)
        except UnavailableError:
            # The holder is unreachable, so this supervisor is about to exit. Wait until the task is
            # cancelled instead of reporting a failure. The next supervisor will find the hook.
            await asyncio.get_running_loop().create_future()
            raise
        except SteadError as error:
            return HookOutcome(code=None, reason=f"cannot be started: {error.cause}", seconds=0.0)
        _, outcome = await self._wait_and_record(prepared, process)
        return outcome

    async def _finish_adopted(self) -> HookOutcome | None:
        """Wait for the hooks that a previous supervisor started.

        Return the outcome of the one that matches the hook that is due now, or None if there is
        none.
        """
        service, prepared = self._service, self._service.run.prepared
        assert prepared is not None
        for process in service.host.init_hooks.claim(service.name, self._hook):
            # The record's `init` is the start ID of the last hook whose result was used.
            was_already_handled = process.start_id == service.records.current.init
            event, outcome = await self._wait_and_record(prepared, process)
            is_due_hook = process.service == self._get_holder_name(prepared)
            if is_due_hook and not event.is_status_unknown and not was_already_handled:
                return outcome
        return None

    def _get_holder_name(self, prepared: PreparedRelease) -> str:
        rendering = self._service.run.rendering
        assert rendering is not None
        script = rendering.files.get(f"hooks/{self._hook}", b"")
        return build_holder_name(
            self._service.name, str(prepared.package.ident), script, self._hook
        )

    def _discard_pending_signal(self) -> None:
        """Discard the pending signal because the hook will not be started."""
        self._pending_signal = None

    async def signal(self, signal_number: int) -> None:
        """Send a stop signal or SIGKILL to the hook.

        If the hook is still being started, the signal is delivered afterwards.
        """
        if (process := self._running) is None:
            self._pending_signal = signal_number
            return
        self._was_signalled = True
        # Either the hook has exited, or the holder has and this supervisor is about to exit too.
        with suppress(SteadError):
            holder = self._service.host.holder
            await send_stop_signal(holder, process.service, process.start_id, signal_number)

    async def _wait_and_record(
        self, prepared: PreparedRelease, process: HeldProcess
    ) -> tuple[Exited, HookOutcome]:
        """Wait for the hook to exit, enforce its timeout, and record the result."""
        service = self._service
        self._running = process
        self._was_signalled = False
        timeout_s = resolve_timeout_s(
            self._hook, service.spec.hook_timeouts, prepared.hook_timeouts
        )
        try:
            if (pending_signal := self._pending_signal) is not None:
                await self.signal(pending_signal)
            remaining_s = None if timeout_s is None else timeout_s - age_s(process)
            event = (
                build_exit_event(process)
                if not process.running
                else await service.host.init_hooks.wait_for_exit(process.start_id, remaining_s)
            )
            timed_out = event is None
            event = event or await self._terminate(process)
        finally:
            self._running = self._pending_signal = None
        report_kill(service.host, service.name, event)
        seconds = age_s(process)
        reason = f"timed out after {timeout_s:g} s" if timed_out else describe_run_exit(event)
        last_line = self._read_last_line(prepared, process)
        append_note(self._get_log_path(prepared), f"{self._hook} {reason}, {seconds:.2f} s")
        service.records.save(init=process.start_id)
        await self._remove_from_holder(process, exited_on_its_own=not self._was_signalled)
        code = None if timed_out else event.code
        if code != 0 and last_line:
            reason += f": {last_line}"
        out_of_memory = event.was_caused_by(CauseCode.OUT_OF_MEMORY)
        return event, HookOutcome(
            code=code,
            reason=reason,
            seconds=seconds,
            last_line=last_line,
            out_of_memory=out_of_memory,
        )

    async def _terminate(self, process: HeldProcess) -> Exited:
        inits = self._service.host.init_hooks
        await self.signal(TERM)
        event = await inits.wait_for_exit(
            process.start_id, self._service.machine.plan.stop_timeout_s
        )
        while event is None:
            await self.signal(KILL)
            event = await inits.wait_for_exit(process.start_id, KILL_RETRY_S)
        return event

    def _read_last_line(self, prepared: PreparedRelease, process: HeldProcess) -> str:
        """Return the last line of the hook's output, with secrets redacted."""
        lines = read_last_output(self._get_log_path(prepared), lines=1, since_s=process.started_at)
        return one_line(self._service.secrets.redact(lines[0]), LOG_QUOTE_CHARS) if lines else ""

    async def _remove_from_holder(self, process: HeldProcess, *, exited_on_its_own: bool) -> None:
        with suppress(SteadError):
            await remove_from_holder(
                self._service.host.holder,
                process.service,
                process.start_id,
                keep_leftovers=may_keep_running(Program.HOOK, exited_by_itself=exited_on_its_own),
            )

    def _get_log_path(self, prepared: PreparedRelease) -> Path:
        return prepared.service_dir / "logs" / f"{self._hook}.log"
