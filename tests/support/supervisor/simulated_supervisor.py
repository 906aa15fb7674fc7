"""Run the real supervisor code in virtual time, with simulated processes.

    with simulated(root) as host:
        host.load("t/web")
        host.exit("web", code=1)
        host.until_state("web", "ready")
        assert host.start_times("web") == [0.0, 1.2]

Tests send commands as an operator would, and time advances only during those calls. By default, the
host is not part of a ring (a cluster of supervisors). For real signals, pipes and cgroups, or to
kill a supervisor at an arbitrary point, use real_supervisor.py. For
several hosts in one ring, use tests/support/sim/fleet/fleet.py.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from random import Random
from typing import Any, cast

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from supervisor import daemon
from supervisor.api import file_watch
from supervisor.api.host import Host
from supervisor.api.parts import create_parts
from supervisor.assembly import assemble
from supervisor.base import clock
from supervisor.base.part import FunctionPart, HostPart
from supervisor.holder.client.connection import HolderClient
from supervisor.model.lifecycle.restart_backoff import RestartBackoff
from supervisor.model.settings import LOOPBACK, HttpSettings, RingSettings, Settings
from supervisor.service import channel_updates, manager
from supervisor.service.run import hook_runner, sockets
from tests.support.sim.virtual_loop import VirtualClock, VirtualLoop, virtual_time
from tests.support.supervisor.simulated_depot import SimulatedDepot, SimulatedDepots
from tests.support.supervisor.simulated_holder import SimulatedHolder
from tests.support.supervisor.simulated_host import SimulatedHost, without_processes

Parts = Sequence[Callable[[Host], HostPart]]
DEADLINE_S = 600.0  # of virtual time
POLL_INTERVAL_S = (
    0.5  # Polling interval for state that sends no change notification, such as a file.
)
BACKOFF = RestartBackoff(min_s=0.2, max_s=0.5)
REPLACED = {
    sockets: (
        "provide_sockets",
        "prepare_port_sharing",
        "route_connections",
        "reset_routing",
        "close",
        "has_opened_port",
        "can_share",
    ),
    hook_runner: ("run",),
    os: ("fsync",),
    clock: ("now", "wall"),
}
REAL = {
    (module, name): getattr(module, name) for module, names in REPLACED.items() for name in names
}


def still_replaced() -> list[str]:
    """Return the names of patched functions that have leaked out of a simulation.

    A leak occurs when another patch starts inside a simulation and is undone after it. Real
    supervisors that are forked later would inherit the fake function.
    """
    return [
        f"{module.__name__}.{name}"
        for (module, name), real in REAL.items()
        if getattr(module, name) is not real
    ]


class SimulatedSupervisor(SimulatedHost):
    """The only host in a simulation."""

    def __init__(
        self,
        time: VirtualClock,
        settings: Settings,
        holder: SimulatedHolder,
        depot: SimulatedDepot | None,
        parts: Parts = (),
    ) -> None:
        self.root, self.settings, self.holder, self._time, self._depot = (
            settings.root,
            settings,
            holder,
            time,
            depot,
        )
        self._parts = parts
        self.progress_messages: list[str] = []
        self._start()

    def _start(self) -> None:
        self._loop = VirtualLoop(self._time)
        self._host: asyncio.Future[Host] = self._loop.create_future()
        self._main_task = self._loop.create_task(self._run_supervisor())
        try:
            self._run(asyncio.wait([self._host], timeout=DEADLINE_S))
        except BaseException:
            self.end()
            raise

    async def _run_supervisor(self) -> None:
        self.holder.connect()
        async with asyncio.TaskGroup() as tasks:
            resources = daemon.open_resources(self.settings, cast(HolderClient, self.holder), tasks)
            resources.random_source = Random(1)
            if self._depot is not None:
                resources.depots = SimulatedDepots(resources.depots, self._depot)
            assemble()
            host = daemon.make_host(resources)
            # Commands can read all parts, but only some run.
            host.parts.extend(create_parts(host))
            parts = [
                host.sync,
                host.leases,
                host.rollout_driver,
                host.secrets,
                FunctionPart("files", partial(file_watch.watch_files, host)),
            ]
            parts += [part(host) for part in self._parts]
            if self._depot is not None:
                parts.append(
                    FunctionPart("updates", partial(channel_updates.follow_channels, host))
                )
            await daemon.adopt_and_start_services(host)
            await manager.wait_until_idle(host, daemon.SETTLE_TIMEOUT_S)
            await daemon.start_ring(host, parts)
            daemon.start_parts(host, parts)
            self._host.set_result(host)

    def _run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Advance virtual time until the coroutine returns."""
        task = self._loop.create_task(work)
        self._loop.run_until_complete(
            asyncio.wait([task, self._main_task], return_when=asyncio.FIRST_COMPLETED)
        )
        if self._main_task.done():
            task.cancel()
            self._main_task.result()
        return task.result()

    def end(self) -> None:
        """Kill the supervisor and leave its services running."""
        if self._loop.is_closed():
            return
        with closing(self._loop):
            if self._host.done() and (ring := self._host.result().ring.driver) is not None:
                self._loop.run_until_complete(ring.close())
            for task in (tasks := asyncio.all_tasks(self._loop)):
                task.cancel()
            self._loop.run_until_complete(asyncio.wait(tasks))

    @contextmanager
    def without_supervisor(self) -> Iterator[None]:
        """Kill the supervisor, and start a new one when the block exits."""
        self.end()
        yield
        self._start()

    def kill_supervisor(self) -> None:
        with self.without_supervisor():
            pass

    def cut_power(self) -> None:
        """Lose the supervisor and all processes at once, and boot again."""
        with self.without_supervisor():
            self.holder.lose_power()

    @property
    def internals(self) -> Host:
        return self._host.result()

    def soon(self, callback: Callable[[], object]) -> None:
        """Schedule a callback in the supervisor's event loop, to run when time next advances."""
        self._loop.call_soon(callback)

    # --- Time and shutdown

    def until(self, description: str, condition: Callable[[], object]) -> None:
        deadline, changed = self._loop.time() + DEADLINE_S, self._host.result().changed
        while not condition():
            assert self._loop.time() < deadline, f"timed out after {DEADLINE_S:g} s: {description}"
            self._run(changed.wait_for_change_since(changed.count, POLL_INTERVAL_S))

    def wait(self, seconds: float) -> None:
        self._run(asyncio.sleep(seconds))

    def stall(self, seconds: float) -> None:
        """Let time pass while the supervisor does not run, as after SIGSTOP."""
        self._time.jump(seconds)

    def stop_all(self) -> None:
        """Stop all services, as a supervisor does on shutdown."""
        self._run(manager.stop_all(self._host.result(), "the end of the test"))

    # --- Simulated processes

    def exit(self, service: str, *, code: int | None = None, signal: int | None = None) -> None:
        """Make a service's process exit, and let the supervisor handle the event."""
        self.holder.exit(service, code, signal)
        if not self._loop.is_closed():
            self.wait(0)


@contextmanager
def simulated(
    root: Root,
    *,
    backoff: RestartBackoff = BACKOFF,
    in_ring: bool = False,
    keyed: bool = False,
    depot: SimulatedDepot | None = None,
    parts: Parts = (),
    **settings: Any,
) -> Iterator[SimulatedSupervisor]:
    """Run a simulated host.

    `in_ring` starts a single-member ring, which rollouts require and which opens a real socket.
    `keyed` gives the ring an encryption key. `parts` are supervisor components to run in addition
    to the default ones. Other keyword arguments are passed to Settings.
    """
    ring = RingSettings(name="t" if keyed else "", listen=(LOOPBACK, 0), mdns=False)
    if keyed:
        KeyCache.choose(root, {}).store(generate_ring_key("t", "20260101000000"))
    host_settings = Settings(
        root=root, backoff=backoff, http=HttpSettings(listen=None), ring=ring, **settings
    )
    host_settings.ring_state_dir.mkdir(parents=True, exist_ok=True)
    if not in_ring:
        (host_settings.ring_state_dir / "DEPARTED").write_text("simulated\n")
    with virtual_time() as time:
        holder = SimulatedHolder()
        with without_processes(holder.run_hook):
            host = SimulatedSupervisor(time, host_settings, holder, depot, parts)
            try:
                yield host
            finally:
                host.end()
