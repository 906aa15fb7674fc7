"""Whatever happens at whatever moment of a change: at most two copies run, one gets the requests,
and one remains. In virtual time.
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
from tests.support.supervisor.real_supervisor import SERVICE_TOML, lay_package
from tests.support.supervisor.simulated_holder import SimulatedHolder
from tests.support.supervisor.simulated_programs import fails
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

pytestmark = pytest.mark.slow
STEPS = 12


class Port:
    """Gives connections to a copy as the kernel does (service/run/gate.py), and checks the rules
    after each turn of the event loop.
    """

    def __init__(self, holder: SimulatedHolder, monkeypatch: pytest.MonkeyPatch) -> None:
        self._holder, self._place, self.faults, self.gave = holder, 0, set[str](), False
        self._began: dict[str, float] = {}
        turn, signal = VirtualLoop._run_once, holder.signal

        async def signalled(name: str, start_id: str, number: int, **how: bool) -> bool:
            if number and len(holder.running()) == 2 and start_id == self.chosen:
                self.faults.add(f"{name} is stopped while it gets the requests")
            return await signal(name, start_id, number, **how)

        monkeypatch.setattr(VirtualLoop, "_run_once", lambda loop: (turn(loop), self._check()))
        monkeypatch.setattr(holder, "signal", signalled)
        monkeypatch.setattr(
            sockets, "route_connections", lambda _, __, place: setattr(self, "_place", place)
        )
        monkeypatch.setattr(sockets, "prepare_port_sharing", lambda *_: setattr(self, "_place", 0))

    @property
    def chosen(self) -> str:
        """Of two copies."""
        return sorted(self._holder.running().values())[self._place]

    def _check(self) -> None:
        running = self._holder.running()
        self._began = {start: self._began.get(start, clock.now()) for start in running.values()}
        if len(running) > 2:
            self.faults.add(f"{sorted(running)} run")
        if len(running) == 2 and self._place == 1:
            self.gave = True
            if clock.now() - self._began[self.chosen] < MIN_UPTIME_S - 0.01:
                self.faults.add("a copy gets the requests before it is ready")


def happens(host: Simulated, chance: Random, number: int) -> str:
    """One event; what it was."""
    what = chance.choice(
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
    match what:
        case "load" | "load a broken one":
            lay_package(
                host.root,
                f"t/web/1.{number}/20260101{number:06}",
                metafiles={"service.toml": f"overlap = true\n{SERVICE_TOML}"},
            )
            if what != "load":
                host.does("web", "run", fails(3))
            host.load("t/web", force=True, wait_s=0)
            if what != "load":
                host.wait(chance.choice([0.0, 0.1, 1.0]))
                host.holder.forget_told("web", "run")
        case "restart":
            host.ask("restart", name="web", wait_s=0)
        case "crash" if running:
            host.exit(chance.choice(running), code=1)
        case "kill the supervisor":
            host.kill_supervisor()
        case "configure":
            host.apply("web.default", number, f'word = "{number}"\n')
    return what


@pytest.mark.parametrize("seed", range(6))
def test_one_copy_remains_and_serves(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    root, chance, said = Root(tmp_path / "root"), Random(seed), list[str]()
    lay_package(
        root,
        "t/web/1.0/20260101000000",
        metafiles={"service.toml": f"overlap = true\n{SERVICE_TOML}"},
    )
    with simulated(root, in_ring=True) as host, monkeypatch.context() as patch:
        host.load("t/web", warm_up_s=2.0 * (seed % 2))
        port = Port(host.holder, patch)
        host.ask("restart", name="web", wait_s=60)
        for number in range(1, STEPS):
            with suppress(SteadError):
                said.append(happens(host, chance, number))
            host.wait(chance.choice([0.0, 0.01, 0.1, 0.3, 1.0, 3.0, 12.0]))
            assert not port.faults, said
        host.until(f"only one copy runs after {said}", lambda: [*host.holder.running()] == ["web"])
        host.wait(30.0)
        member = host.member("web")
        assert member is not None, said
        assert member.serving, said
        assert [*host.holder.running()] == ["web"], said
        assert "next" not in host.row("web"), said
        assert (port.faults, port.gave) == (set(), True), said
