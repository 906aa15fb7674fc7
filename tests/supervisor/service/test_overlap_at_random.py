"""Randomized test of zero-downtime updates, in which the old and new instances overlap.

For any sequence of events, at most two instances run, only one receives requests, and exactly one
remains at the end. The test runs in virtual time.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from random import Random

import pytest

from hart.root import Root
from steadlib.errors import SteadError
from supervisor.base import clock
from supervisor.model.lifecycle.events import MIN_UPTIME_S
from supervisor.service.run import sockets
from tests.support.sim.virtual_loop import VirtualLoop
from tests.support.supervisor.real_supervisor import SERVICE_TOML, install_package
from tests.support.supervisor.simulated_holder import SimulatedHolder
from tests.support.supervisor.simulated_programs import fails
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

pytestmark = pytest.mark.slow
STEPS = 12


class RoutingChecker:
    """A model of connection routing that checks invariants after every event loop iteration.

    The holder is the parent of all service processes. Index 0 is the old instance, and 1 the new
    one.
    """

    def __init__(self, holder: SimulatedHolder, monkeypatch: pytest.MonkeyPatch) -> None:
        self._holder, self._active_index, self.violations, self.has_switched = (
            holder,
            0,
            set[str](),
            False,
        )
        self._started_at: dict[str, float] = {}
        run_once, signal = VirtualLoop._run_once, holder.signal

        async def checked_signal(name: str, start_id: str, number: int, **options: bool) -> bool:
            if number and len(holder.running()) == 2 and start_id == self.active_instance:
                self.violations.add(f"{name} is stopped while it gets the requests")
            return await signal(name, start_id, number, **options)

        monkeypatch.setattr(VirtualLoop, "_run_once", lambda loop: (run_once(loop), self._check()))
        monkeypatch.setattr(holder, "signal", checked_signal)
        monkeypatch.setattr(
            sockets, "route_connections", lambda _, __, index: setattr(self, "_active_index", index)
        )
        monkeypatch.setattr(
            sockets, "prepare_port_sharing", lambda *_: setattr(self, "_active_index", 0)
        )

    @property
    def active_instance(self) -> str:
        """The start ID of the instance that receives new connections."""
        return sorted(self._holder.running().values())[self._active_index]

    def _check(self) -> None:
        running = self._holder.running()
        self._started_at = {
            start: self._started_at.get(start, clock.now()) for start in running.values()
        }
        if len(running) > 2:
            self.violations.add(f"too many instances: {sorted(running)}")
        if len(running) == 2 and self._active_index == 1:
            self.has_switched = True
            if clock.now() - self._started_at[self.active_instance] < MIN_UPTIME_S - 0.01:
                self.violations.add("an instance receives requests before it is ready")


def trigger_random_event(host: SimulatedSupervisor, rng: Random, number: int) -> str:
    """Trigger one random event and return its name."""
    event = rng.choice(
        [
            "load",
            "load",
            "load a broken one",
            "restart",
            "crash",
            "crash",
            "kill the supervisor",
            "configure",
        ]
    )
    running = [*host.holder.running()]
    match event:
        case "load" | "load a broken one":
            install_package(
                host.root,
                f"t/web/1.{number}/20260101{number:06}",
                metafiles={"service.toml": f"overlap = true\n{SERVICE_TOML}"},
            )
            if event != "load":
                host.stub_hook("web", "run", fails(3))
            host.load("t/web", force=True, wait_s=0)
            if event != "load":
                host.wait(rng.choice([0.0, 0.1, 1.0]))
                host.holder.clear_override("web", "run")
        case "restart":
            host.send_command("restart", name="web", wait_s=0)
        case "crash" if running:
            host.exit(rng.choice(running), code=1)
        case "kill the supervisor":
            host.kill_supervisor()
        case "configure":
            host.apply("web.default", number, f'word = "{number}"\n')
    return event


@pytest.mark.parametrize("seed", range(6))
def test_one_instance_remains_and_serves_after_random_events(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    root, rng, events = Root(tmp_path / "root"), Random(seed), list[str]()
    install_package(
        root,
        "t/web/1.0/20260101000000",
        metafiles={"service.toml": f"overlap = true\n{SERVICE_TOML}"},
    )
    with simulated(root, in_ring=True) as host, monkeypatch.context() as patch:
        host.load("t/web", warm_up_s=2.0 * (seed % 2))
        checker = RoutingChecker(host.holder, patch)
        host.send_command("restart", name="web", wait_s=60)
        for number in range(1, STEPS):
            with suppress(SteadError):
                events.append(trigger_random_event(host, rng, number))
            host.wait(rng.choice([0.0, 0.01, 0.1, 0.3, 1.0, 3.0, 12.0]))
            assert not checker.violations, events
        host.until(
            f"only one instance runs after {events}", lambda: [*host.holder.running()] == ["web"]
        )
        host.wait(30.0)
        member = host.member("web")
        assert member is not None, events
        assert member.serving, events
        assert [*host.holder.running()] == ["web"], events
        # `next` would describe a new instance that has not taken over yet.
        assert "next" not in host.service_status("web"), events
        assert (checker.violations, checker.has_switched) == (set(), True), events
