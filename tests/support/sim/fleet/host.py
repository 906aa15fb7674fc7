"""One machine of a simulated fleet: a disk, a holder and a succession of supervisor processes.

The holder is the parent process that keeps services running while the supervisor restarts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Final

from steadlib.errors import UnavailableError
from supervisor import daemon
from supervisor.api.host import Host
from supervisor.assembly import assemble
from supervisor.base.control.signed import send_signed
from supervisor.base.exit_watchdog import get_first_exception
from supervisor.model.settings import Settings
from tests.support.sim.fleet.service import Process, RecordingHolder
from tests.support.sim.fleet.sockets import NetworkLoop
from tests.support.supervisor.simulated_host import SimulatedHost

if TYPE_CHECKING:
    from tests.support.sim.fleet.fleet import Fleet

RESTART_S: Final = 1.0  # The time after which the holder replaces a supervisor that has exited.
DISK_S: Final = (0.0005, 0.005)


class SupervisorLoop(NetworkLoop):
    """The event loop of a supervisor, through which patched functions find their machine."""

    machine: FleetHost
    restart_s = RESTART_S
    supervisor: Host | None = None  # It is set once the supervisor has started.


class FleetHost(SimulatedHost):
    """A machine that runs `daemon.supervise`.

    `disk_s` is the range of the duration of a disk operation that runs in a thread.
    """

    holder: RecordingHolder

    def __init__(self, fleet: Fleet, settings: Settings) -> None:
        self.fleet, self.settings, self.root = fleet, settings, settings.root
        self.name, self.address = settings.hostname, settings.ring.listen
        self.progress_messages = []
        self.disk_s = DISK_S
        self.is_powered = False
        self.is_shutting_down = False  # Whether the machine was told to shut down or terminate.
        self.is_broken = False  # Whether `web` fails on this machine, whatever Stead does.
        self.boot_count = 0
        self.needs_reboot = False
        self._is_rebooting = False
        self.boot_s: float | None = 30.0  # The time until it returns from a reboot, if it does.
        self.holder = RecordingHolder(
            fleet.world, self.name, on_start=fleet.record_start, on_stop=fleet.record_stop
        )
        self.loops: list[SupervisorLoop] = []
        self._uptime_s = fleet.world.rng.uniform(100, 1000)

    def __repr__(self) -> str:
        return self.name

    def send_command(self, command: str, **fields: Any) -> Any:
        ask = super().send_command
        if self.fleet.sign is None:
            return ask(command, **fields)
        request = {"command": command, **fields}
        return send_signed(request, lambda signed: ask(**signed), self.fleet.sign)

    # --- Observations

    @property
    def is_up(self) -> bool:
        """Whether the supervisor accepts commands."""
        return not self.loops[-1].is_killed and self.loops[-1].supervisor is not None

    @property
    def internals(self) -> Host:
        supervisor = self.loops[-1].supervisor
        if supervisor is None or not self.is_up:
            raise UnavailableError(f"supervisor of {self.name}", "is not running")
        return supervisor

    def process(self, service: str = "web") -> Process | None:
        """Return the service's running process."""
        return self.holder.get_process(service)

    def serves(self, service: str = "web", **config: object) -> bool:
        """Return whether the service responds, and was started with these rendered values."""
        process = self.process(service)
        return (
            process is not None
            and process.is_responding
            and config.items() <= process.config.items()
        )

    # --- Faults. Only `restart` advances the time.

    def power_on(self) -> None:
        assert not self.is_powered
        self.is_powered, self.is_shutting_down = True, False
        self.boot_count += 1
        self.fleet.note(self.name, "is powered on")
        self._start_supervisor()

    def power_off(self) -> None:
        """Lose the supervisor and all processes at once. Completed writes stay on disk."""
        self.is_powered = False
        self.fleet.note(self.name, "is powered off")
        self.loops[-1].silent = True
        self.loops[-1].kill()
        self.holder.lose_power()

    def kill_supervisor(self) -> None:
        """Kill the supervisor. The services keep running, and the holder starts another one."""
        loop = self.loops[-1]
        if loop.is_killed:
            return
        self.fleet.note(self.name, "loses its supervisor")
        loop.kill()

        def start_successor() -> None:
            if self.is_powered and self.loops[-1] is loop:
                self._start_supervisor()

        self.fleet.world.after(loop.restart_s, start_successor)

    def hang_supervisor(self, duration_s: float) -> None:
        """Suspend the supervisor. The holder and the services keep running."""
        self.fleet.note(self.name, f"has its supervisor suspended for {duration_s:.0f} s")
        self.loops[-1].hang()
        self.fleet.world.after(duration_s, self.loops[-1].wake)

    def upgrade(self, pause_s: float = RESTART_S) -> None:
        """Replace the holder. The next supervisor starts `pause_s` after this one has exited."""
        if self.is_up:
            self.fleet.note(self.name, "is upgraded")
            self.loops[-1].restart_s = pause_s
            self.holder.disconnect()

    def shut_down(self) -> None:
        """Begin an orderly shutdown, after which the machine powers off."""
        self.fleet.note(self.name, "is told to shut down")
        self.is_shutting_down = True
        self.internals.stop_requests.put_nowait("the machine is shutting down")

    def reboot(self) -> None:
        """Do what `systemctl reboot` does."""
        self.shut_down()
        self.needs_reboot, self._is_rebooting = False, True

    def restart(self) -> None:
        """Shut down in an orderly way, boot again, and wait for the supervisor."""
        self.shut_down()
        self.until(f"{self.name} is off", lambda: not self.is_powered)
        self.power_on()
        self.until(f"{self.name} is up", lambda: self.is_up)

    def exit(self, service: str, *, code: int | None = None, signal: int | None = None) -> None:
        """End a service's process."""
        self.holder.exit(service, code, signal)

    # --- The supervisor process

    def _start_supervisor(self) -> None:
        fleet = self.fleet
        loop = SupervisorLoop(
            fleet.network,
            self.address,
            self._uptime_s,
            lambda: fleet.world.rng.uniform(*self.disk_s),
        )
        loop.machine = self
        loop.set_exception_handler(self._report_loop_error)
        self.loops.append(loop)
        assemble()
        loop.create_task(daemon.supervise(self.settings)).add_done_callback(self._handle_exit)

    def _report_loop_error(self, _: object, context: dict[str, Any]) -> None:
        self.fleet.fail(context.get("exception") or AssertionError(context["message"]))

    def _handle_exit(self, task: asyncio.Task[None]) -> None:
        if task.cancelled() or (group := task.exception()) is None or self.fleet.is_closed:
            return
        error = get_first_exception(group)
        if not isinstance(error, daemon.EndError):
            self.fleet.fail(error)
        elif error.code:
            self.kill_supervisor()
        else:
            self.power_off()
            if self._is_rebooting and self.boot_s is not None:
                self.fleet.world.after(self.boot_s, self.power_on)
            self._is_rebooting = False

    def _run[T](self, work: Coroutine[Any, Any, T]) -> T:
        loop = self.loops[-1]
        if not self.is_up:
            work.close()
            raise UnavailableError(f"supervisor of {self.name}", "is not running")
        task = loop.create_task(work)
        self.fleet.step_until(f"{self.name} responds", lambda: task.done() or loop.is_killed)
        if not task.done():
            raise UnavailableError(f"supervisor of {self.name}", "exited during the command")
        return task.result()

    def until(self, what: str, true: Callable[[], object]) -> None:
        self.fleet.until(what, true)

    def wait(self, seconds: float) -> None:
        self.fleet.wait(seconds)
