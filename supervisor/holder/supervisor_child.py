"""Run the supervisor as a child of the holder and restart it when it crashes.

A supervisor that had taken over the services is restarted immediately. Only repeated failures
during startup cause a delay (see `compute_restart_backoff()`). Hooks that it leaves running are
killed, because no other process would enforce their timeouts.

Two supervisors never run at once. The supervisor has a process record like a service. After a
holder crash, the new holder uses that record to wait for the old supervisor to exit, and kills it
if necessary.

The supervisor runs in its own session, so Ctrl-C in a terminal reaches only the holder. Its exit
codes are interpreted in `main.py`.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from typing import Final

from steadlib.limits import SUPERVISOR_EXIT_TIMEOUT_S
from steadlib.linux import procfs
from supervisor.holder.loop import Loop
from supervisor.holder.orphans import Orphans
from supervisor.holder.process import ChildProcess, adopt
from supervisor.holder.protocol import HeldProcess, StartRequest, SupervisorState
from supervisor.holder.registry import ProcessRecord, Registry
from supervisor.holder.spawn import SpawnError, spawn

# The initial and maximum restart delays. The initial delay applies after the second consecutive
# failure and is roughly the CPU time of one start.
SUPERVISOR_BACKOFF_S: Final = (0.5, 30.0)
# A crash this long after taking over the services does not count as a startup failure.
SUPERVISOR_STEADY_S: Final = 5.0
SUPERVISOR_RECORD_NAME = "supervisor"


# Signals that indicate a fault in the program itself.
FAULT_SIGNALS = (
    signal.SIGSEGV,
    signal.SIGBUS,
    signal.SIGILL,
    signal.SIGFPE,
    signal.SIGABRT,
    signal.SIGSYS,
    signal.SIGTRAP,
)


def compute_restart_backoff(
    failures: int, *, attached: bool, signum: int | None, uptime_s: float
) -> tuple[int, float]:
    """Return the new count of consecutive failures and the restart delay in seconds.

    The delays are 0, 0.5, 1 and so on. `signum` is the signal that killed the supervisor, or None
    if it exited.

    The count is reset if the supervisor had taken over the services and then either ran for a while
    or was killed externally. `uptime_s` is measured from the takeover, because startup can take a
    long time on a slow host.
    """
    was_killed_externally = signum is not None and signum not in FAULT_SIGNALS
    if attached and (uptime_s >= SUPERVISOR_STEADY_S or was_killed_externally):
        return 0, 0.0
    if not failures:
        return 1, 0.0
    first_s, longest_s = SUPERVISOR_BACKOFF_S
    doublings = min(failures - 1, 32)  # The cap prevents an overflow.
    return failures + 1, min(longest_s, first_s * 2.0**doublings)


class SupervisorMonitor:
    """The component that starts, watches and restarts the supervisor process.

    `on_exit(code)` is called when the supervisor exits and returns whether to restart it. `code` is
    None if the supervisor was killed by a signal.
    """

    def __init__(
        self,
        registry: Registry,
        loop: Loop,
        boot_id: str,
        argv: list[str],
        on_exit: Callable[[int | None], bool],
        log_message: Callable[[str], None],
        orphans: Orphans | None = None,
    ) -> None:
        self._orphans = orphans or Orphans()
        self._registry = registry
        self._loop = loop
        self._boot_id = boot_id
        self._exit_callback = on_exit
        self._log_message = log_message
        self._argv = argv
        self._env = dict(os.environ)
        self._process: ChildProcess | None = None
        self._is_previous_supervisor = False  # Whether `_process` was started by a previous holder.
        self._start_at: float | None = None
        self._kill_at: float | None = None
        self._attached_at: float | None = None  # When the supervisor took over the services.
        self._failures = 0
        self._last_exit = ""  # A description of the last exit.
        self._exited_at = 0.0  # The Unix time of the last exit.

    @property
    def argv(self) -> list[str]:
        return self._argv

    @property
    def pid(self) -> int | None:
        """The supervisor's PID, or None if it is not running."""
        return None if self._process is None else self._process.pid

    def begin(self, now: float) -> None:
        """Schedule the first start, which waits for a previous holder's supervisor to exit."""
        record, warning = self._registry.load_supervisor()
        if warning:
            self._log_message(warning)
        previous = None if record is None else adopt(record, self._boot_id, self._orphans)
        self._start_at = now
        if previous is not None and previous.running:
            self._log_message(f"waiting for the previous supervisor (pid {previous.pid}) to exit")
            self._watch(previous)
            self._is_previous_supervisor = True
            self._kill_at = now + SUPERVISOR_EXIT_TIMEOUT_S

    def describe(self, now: float) -> SupervisorState:
        starts_in_s = None
        if self.pid is None and self._start_at is not None:
            starts_in_s = max(0.0, round(self._start_at - now, 1))
        return {
            "pid": self.pid,
            "attached": self.pid is not None and self._attached_at is not None,
            "failures": self._failures,
            "ended": self._last_exit,
            "ended_at": self._exited_at or None,
            "starts_in_s": starts_in_s,
        }

    def note_attached(self) -> None:
        """Record that the supervisor has taken over the services."""
        self._attached_at = time.monotonic()

    def send(self, signum: int) -> None:
        if self._process is not None:
            self._process.send(signum, group=False)

    def schedule_kill(self, kill_at: float) -> None:
        """Cancel any pending start, and kill the supervisor if it is still running at `kill_at`."""
        self._start_at, self._kill_at = None, kill_at

    def next_deadline(self) -> float | None:
        """Return the time at which `tick()` must next be called, if any."""
        return self._start_at if self._process is None else self._kill_at

    def tick(self, now: float) -> None:
        if self._process is None:
            if self._start_at is not None and now >= self._start_at:
                self._start(now)
        elif self._kill_at is not None and now >= self._kill_at:
            self._log_message(f"killing the supervisor (pid {self._process.pid})")
            self._process.send(signal.SIGKILL, group=True)
            self._kill_at = now + SUPERVISOR_EXIT_TIMEOUT_S

    def _start(self, now: float) -> None:
        start_id = os.urandom(16).hex()
        started_at = time.time()  # noqa: TID251  Shown to users as a date.
        request = StartRequest(
            argv=self._argv,
            env={**self._env, procfs.START_ID_VARIABLE: start_id},
            cwd=".",
            log="",
            umask=_get_umask(),
        )
        records: list[ProcessRecord] = []  # `commit()` stores the one record here.

        def commit(pid: int, start_time: int, _: list[str]) -> None:
            """Record the forked process on disk. `spawn()` calls this before the program runs."""
            held = HeldProcess(
                service=SUPERVISOR_RECORD_NAME,
                start_id=start_id,
                pid=pid,
                boot_id=self._boot_id,
                start_time=start_time,
                started_at=started_at,
                running=True,
            )
            records.append(ProcessRecord(process_info=held, log_path=None, argv=self._argv))
            self._registry.save_supervisor(records[0])

        self._start_at = self._attached_at = None
        try:
            _, pidfd = spawn(request, commit)
        except SpawnError as error:
            self._schedule_restart(
                now, signum=None, reason=f"the supervisor cannot be started: {error}"
            )
            return
        self._watch(ChildProcess(records[0], pidfd, is_child=True, orphan_finder=self._orphans))

    def _watch(self, process: ChildProcess) -> None:
        self._process = process
        self._loop.watch(process.pidfd, self._handle_exit)

    def _handle_exit(self) -> None:
        process, now = self._process, time.monotonic()
        assert process is not None
        self._loop.unwatch(process.pidfd)
        process.record_exit()
        if survivors := process.kill_all():
            self._log_message(
                "leftover processes of the supervisor cannot be killed: "
                f"pid {', '.join(map(str, survivors))}"
            )
        process.release()
        # The record is kept to reserve disk space for the next one. It cannot match any other
        # process.
        self._process = self._kill_at = None
        if self._is_previous_supervisor:
            self._is_previous_supervisor = False
            return
        held = process.record.process_info
        self._last_exit = f"signal {held.signal}" if held.code is None else f"exit code {held.code}"
        self._exited_at = time.time()  # noqa: TID251  Shown to users as a date.
        if self._exit_callback(held.code):
            self._schedule_restart(
                now, held.signal, f"the supervisor terminated with {self._last_exit}"
            )
            return
        try:
            self._registry.drop_supervisor()
        except OSError as error:
            self._log_message(f"the supervisor's record cannot be removed: {error.strerror}")

    def _schedule_restart(self, now: float, signum: int | None, reason: str) -> None:
        attached = self._attached_at is not None
        uptime_s = now - (self._attached_at or now)
        self._failures, wait_s = compute_restart_backoff(
            self._failures, attached=attached, signum=signum, uptime_s=uptime_s
        )
        self._start_at = now + wait_s
        when = f"in {wait_s:g} s" if wait_s else "now"
        self._log_message(f"{reason}; restarting it {when}, services keep running")


def _get_umask() -> int:
    mask = os.umask(0o077)
    os.umask(mask)
    return mask
