"""A supervisor in virtual time, with simulated processes: the real host, its services and its
commands, but no process, socket or sleep.

    with simulated(root) as host:
        host.load("t/web")
        host.exit("web", code=1)
        host.until_state("web", "ready")
        assert host.started("web") == [0.0, 1.2]

A test calls it from outside, as an operator does; between its calls time stands still. The host has
left its ring, unless a test needs one. Not here: what only real processes show, such as signals,
pipes, control groups, and supervisors that are killed at any moment (real_supervisor.py). For
several hosts in one ring, use tests/support/sim/fleet/fleet.py.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from random import Random
from typing import Any, TypeVar, cast

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from supervisor import daemon
from supervisor.api import file_watch
from supervisor.api.host import Host
from supervisor.api.parts import create_parts
from supervisor.base import clock
from supervisor.base.part import FunctionPart, HostPart
from supervisor.holder.client.connection import HolderClient
from supervisor.model.settings import LOOPBACK, HttpSettings, RingSettings, Settings
from supervisor.model.spec.restart_backoff import RestartBackoff
from supervisor.service import channel_updates, manager
from supervisor.service.run import hook_runner, sockets
from tests.support.sim.virtual_loop import VirtualClock, VirtualLoop, virtual_time
from tests.support.supervisor.simulated_depot import SimulatedDepot, SimulatedDepots
from tests.support.supervisor.simulated_holder import SimulatedHolder
from tests.support.supervisor.simulated_host import SimulatedHost, without_processes

T = TypeVar("T")
Parts = Sequence[Callable[[Host], HostPart]]
DEADLINE_S = 600.0  # of virtual time
LOOK_S = 0.5  # between looks at what reports no change, such as a file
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
    """Outside of a simulation: what a patch has left of it that began inside and ended later. Real
    supervisors inherit that.
    """
    return [
        f"{module.__name__}.{name}"
        for (module, name), real in REAL.items()
        if getattr(module, name) is not real
    ]


class Simulated(SimulatedHost):
    """A host that is alone in its simulation."""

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
        self.said: list[str] = []
        self._begin()

    def _begin(self) -> None:
        self._loop = VirtualLoop(self._time)
        self._host: asyncio.Future[Host] = self._loop.create_future()
        self._life = self._loop.create_task(self._live())
        try:
            self._run(asyncio.wait([self._host], timeout=DEADLINE_S))
        except BaseException:
            self.end()
            raise

    async def _live(self) -> None:
        self.holder.connect()
        async with asyncio.TaskGroup() as tasks:
            resources = daemon.open_resources(self.settings, cast(HolderClient, self.holder), tasks)
            resources.random_source = Random(1)
            if self._depot is not None:
                resources.depots = SimulatedDepots(resources.depots, self._depot)
            host = daemon.make_host(resources)
            # Commands can read all parts, but only some run.
            host.parts.extend(create_parts(host, None))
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

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        """Let time pass until this is done."""
        task = self._loop.create_task(work)
        self._loop.run_until_complete(
            asyncio.wait([task, self._life], return_when=asyncio.FIRST_COMPLETED)
        )
        if self._life.done():
            task.cancel()
            self._life.result()
        return task.result()

    def end(self) -> None:
        """The supervisor is killed, and the processes run on."""
        if self._loop.is_closed():
            return
        with closing(self._loop):
            if self._host.done() and (ring := self._host.result().ring.driver) is not None:
                self._loop.run_until_complete(ring.close())
            for task in (found := asyncio.all_tasks(self._loop)):
                task.cancel()
            self._loop.run_until_complete(asyncio.wait(found))

    @contextmanager
    def without_supervisor(self) -> Iterator[None]:
        """It was killed; the next one begins when this context ends."""
        self.end()
        yield
        self._begin()

    def kill_supervisor(self) -> None:
        with self.without_supervisor():
            pass

    def cut_power(self) -> None:
        """Lose the supervisor and all processes at once, and boot again."""
        with self.without_supervisor():
            self.holder.lose_power()

    @property
    def inside(self) -> Host:
        return self._host.result()

    def soon(self, act: Callable[[], object]) -> None:
        """In its event loop, when time passes next."""
        self._loop.call_soon(act)

    # --- the operator

    def until(self, what: str, true: Callable[[], object]) -> None:
        deadline, changed = self._loop.time() + DEADLINE_S, self._host.result().changed
        while not true():
            assert self._loop.time() < deadline, f"not in {DEADLINE_S:g} s: {what}"
            self._run(changed.wait_for_change_since(changed.count, LOOK_S))

    def wait(self, seconds: float) -> None:
        self._run(asyncio.sleep(seconds))

    def stall(self, seconds: float) -> None:
        """Let time pass while the supervisor does not run, as after SIGSTOP."""
        self._time.jump(seconds)

    def stop_all(self) -> None:
        """As a supervisor does that is told to end."""
        self._run(manager.stop_all(self._host.result(), "the end of the test"))

    # --- the processes

    def exit(self, service: str, *, code: int | None = None, signal: int | None = None) -> None:
        """Its process ends; the supervisor hears of it in the next moment."""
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
) -> Iterator[Simulated]:
    """`in_ring`: rollouts need one, though nobody else is there, and it has a socket. `parts`:
    those that a test is about, beside the usual ones. `keyed`: the ring has a key. `settings`:
    fields of Settings.
    """
    ring = RingSettings(name="t" if keyed else "", listen=(LOOPBACK, 0), mdns=False)
    if keyed:
        KeyCache.choose(root, {}).store(generate_ring_key("t", "20260101000000"))
    made = Settings(
        root=root, backoff=backoff, http=HttpSettings(listen=None), ring=ring, **settings
    )
    made.ring_state_dir.mkdir(parents=True, exist_ok=True)
    if not in_ring:
        (made.ring_state_dir / "DEPARTED").write_text("simulated\n")
    with virtual_time() as time:
        holder = SimulatedHolder()
        with without_processes(holder.run_hook):
            host = Simulated(time, made, holder, depot, parts)
            try:
                yield host
            finally:
                host.end()
