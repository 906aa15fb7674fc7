"""A fake holder that simulates process starts, signals, output and exits in virtual time.

The real holder is the parent process that starts and signals services for the supervisor.
"""

from __future__ import annotations

import asyncio
import signal
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path
from typing import Any

from steadlib.errors import ServiceError
from supervisor.base import clock
from supervisor.holder.client.connection import (
    Exited,
    HolderEvent,
    HolderInfo,
)
from supervisor.holder.log_writer import format_timestamp, prefix_lines
from supervisor.holder.protocol import CauseCode, HeldProcess, StartRequest
from supervisor.service.health_checks.probe import SHELL
from supervisor.service.lifecycle_hooks.running_init_hooks import RELEASE_PREFIX, SEPARATOR
from supervisor.service.run.hook_runner import HookOutcome, build_outcome, describe_exit
from supervisor.service.run.process import TICKS_PER_SECOND
from tests.support.supervisor.simulated_programs import Program, Shell, record_event, word

BOOT_ID = "simulated"
FIRST_PID = 1 << 30  # Higher than any real Linux PID.
PIDS = count(FIRST_PID)


@dataclass(frozen=True, slots=True)
class Start:
    """One start of a process or hook, `at` seconds into the simulation."""

    at: float
    env: Mapping[str, str]


class SimulatedHolder:
    """A replacement for HolderClient and for `hook_runner.run`."""

    identity = f"{BOOT_ID} 1 1"

    def __init__(self, pids: Iterator[int] = PIDS) -> None:
        self._pids = pids
        self.starts = defaultdict[tuple[str, str], list[Start]](list)  # by service and hook
        # Programs that a test has substituted for hook scripts.
        self._overrides: dict[tuple[str, str], list[Program]] = {}
        self._created_at, self._boots = clock.now(), 0
        self._held: dict[str, HeldProcess] = {}
        self._programs: dict[str, Program] = {}  # by start id
        self._events = asyncio.Queue[HolderEvent]()
        self._stopping: set[str] = set()  # by start id
        self.deadlines: dict[str, float | None] = {}

    def connect(self) -> None:
        """Attach to a new supervisor, which has a new event loop."""
        self._events = asyncio.Queue()
        for held in self._held.values():
            self._schedule_exit(held)

    # --- Interface for the supervisor

    info = None  # The real client keeps the reply to `hello` here.

    async def hello(self) -> HolderInfo:
        return HolderInfo(
            version=1, boot_id=f"{BOOT_ID} {self._boots}" if self._boots else BOOT_ID, pid=1
        )

    async def start(self, name: str, request: StartRequest) -> HeldProcess:
        if name in self._held and self._held[name].running:
            raise ServiceError(name, "already running")
        service, separator, suffix = name.partition("._")[0].partition(SEPARATOR)
        hook = (
            "run" if not separator else "release" if suffix.startswith(RELEASE_PREFIX) else "init"
        )
        pid, program = self._run(service, hook, request.argv, request.env)
        held = HeldProcess(
            service=name,
            start_id=f"start-{pid}",
            pid=pid,
            boot_id=BOOT_ID,
            start_time=round(clock.now() * TICKS_PER_SECOND),
            started_at=clock.wall(),
            running=True,
        )
        self._held[name], self._programs[held.start_id] = held, program
        write_log(Path(request.log), program.output)
        self._schedule_exit(held)
        return held

    async def signal(self, name: str, start_id: str, number: int, *, group: bool = True) -> bool:
        held = self._held.get(name)
        if held is None or held.start_id != start_id or not held.running:
            return False
        if number:
            asyncio.get_running_loop().call_soon(self._deliver_signal, held, number)
        return True

    async def stop(self, name: str, start_id: str, number: int) -> None:
        if start_id not in self._stopping:
            self._stopping.add(start_id)
            await self.signal(name, start_id, number)

    async def list(self) -> list[HeldProcess]:
        return list(self._held.values())

    async def forget(self, name: str, start_id: str) -> None:
        held = self._held.get(name)
        if held is not None and held.start_id == start_id:
            if held.running:
                raise ServiceError(name, "is still running")
            del self._held[name]

    async def promote(self, service: str, *, by: str, former: str) -> None:
        names = {service: former, by: service}
        assert by in self._held
        replaced = self._held.pop(former, None)
        assert replaced is None or not replaced.running
        held = {names.get(name, name): process for name, process in self._held.items()}
        self._held = {name: replace(process, service=name) for name, process in held.items()}

    def set_deadline(self, service: str, until: float | None) -> None:
        self.deadlines[service] = until

    def is_alive(self, pid: int) -> bool:
        return any(held.pid == pid and held.running for held in self._held.values())

    async def events(self) -> AsyncIterator[HolderEvent]:
        while True:
            yield await self._events.get()

    async def run_hook(
        self,
        argv: Sequence[str],
        *,
        name: str,
        cwd: Path,
        env: Mapping[str, str],
        timeout_s: float | None,
        redact: Any = str,
        **_: Any,
    ) -> HookOutcome:
        _, program = self._run(cwd.name, name, argv, env)
        timed_out = program.after_s is None or (
            timeout_s is not None and program.after_s > timeout_s
        )
        seconds = timeout_s if timed_out else program.after_s
        await (
            asyncio.sleep(seconds)
            if seconds is not None
            else asyncio.get_running_loop().create_future()
        )
        reason = (
            f"timed out after {timeout_s:g} s and was killed"
            if timed_out
            else describe_exit(program.code, program.signal)
        )
        return build_outcome(
            None if timed_out else program.code, reason, redact(program.output), seconds or 0.0
        )

    def running(self) -> dict[str, str]:
        """Return the start ID of each running process, keyed by name."""
        return {name: held.start_id for name, held in self._held.items() if held.running}

    # --- Controls for tests

    def override_hook(self, service: str, hook: str, *programs: Program) -> None:
        """Replace a hook's script with one program per start. The last program repeats."""
        self._overrides[service, hook] = list(programs)

    def clear_override(self, service: str, hook: str) -> None:
        """Make a hook run its own script again."""
        self._overrides.pop((service, hook), None)

    def exit(self, name: str, code: int | None = None, number: int | None = None) -> None:
        """Make a process exit with `code`, or die from the signal `number`."""
        held = self._held[name]
        assert held.running, f"{name} is not running"
        self._record_exit(held, code, number)

    def lose_power(self) -> None:
        """Forget all processes, as a reboot does."""
        self._held.clear()
        self._boots += 1

    def _schedule_exit(self, held: HeldProcess) -> None:
        program = self._programs[held.start_id]
        if program.after_s is not None:
            at = held.start_time / TICKS_PER_SECOND + program.after_s
            asyncio.get_running_loop().call_at(
                at, self._record_exit, held, program.code, program.signal
            )

    def _run(
        self, service: str, hook: str, argv: Sequence[str], env: Mapping[str, str]
    ) -> tuple[int, Program]:
        pid = next(self._pids)
        self.starts[service, hook].append(Start(round(clock.now() - self._created_at, 3), env))
        if overrides := self._overrides.get((service, hook)):
            return pid, overrides.pop(0) if len(overrides) > 1 else overrides[0]
        script = argv[2] if argv[0] == SHELL else Path(argv[0]).read_text()
        return pid, Shell(pid, self._kill).run(script)

    def _kill(self, pid: int, number: int) -> None:
        for held in list(self._held.values()):
            if held.pid == pid and held.running:
                self._deliver_signal(held, number)

    def _deliver_signal(self, held: HeldProcess, number: int) -> None:
        program = self._programs[held.start_id]
        if number == signal.SIGKILL:
            self._record_exit(held, None, number)
        elif program.service is None:
            if number != signal.SIGTERM or not program.ignores_term:
                self._record_exit(held, None, number)
        elif number == signal.SIGHUP:
            record_event(program, held.pid, f"hup {word(program)}")
        else:
            record_event(program, held.pid, "term")
            if not program.ignores_term:
                self._record_exit(held, 0, None)

    def _record_exit(self, held: HeldProcess, code: int | None, number: int | None) -> None:
        current = next(
            (process for process in self._held.values() if process.start_id == held.start_id), None
        )
        if current is None or not current.running:
            return
        self._held[current.service] = replace(current, running=False, code=code, signal=number)
        has_timed_out = number == signal.SIGKILL and held.start_id in self._stopping
        self._events.put_nowait(
            Exited(
                service=current.service,
                start_id=held.start_id,
                code=code,
                signal=number,
                is_status_unknown=False,
                cause=f"pid {held.pid} did not stop in time" if has_timed_out else "",
                cause_code=CauseCode.STOP_TIMED_OUT if has_timed_out else "",
            )
        )


def write_log(path: Path, output: str) -> None:
    """Append process output to a log in the real holder's format."""
    with path.open("ab") as log:
        log.write(
            prefix_lines(
                f"{output}\n".encode() if output else b"", 0, format_timestamp(clock.wall())
            )[0]
        )
