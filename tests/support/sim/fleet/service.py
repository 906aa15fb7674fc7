"""The test packages that a simulated fleet runs, and a holder that records their processes.

The holder is the parent process that starts and signals services on behalf of the supervisor.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from signal import SIGKILL, SIGTERM
from typing import Any, Final

from supervisor.base import clock
from supervisor.holder.client.connection import Lost
from supervisor.holder.protocol import HeldProcess, StartRequest
from tests.support.sim.world import World
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, READY, config_template
from tests.support.supervisor.simulated_holder import FIRST_PID, SimulatedHolder

DEFAULTS: Final = DEFAULT_TOML + 'password = "none"\nport = 8080\n'
# The addresses of the members of the optional bind `db`, separated by spaces.
BOUND: Final = "{{#if bind.db}}{{#each bind.db.members}}{{sys.ip}} {{/each}}{{/if}}"
WRONG_PASSWORD: Final = "rejected-password"
CRASH: Final = '{{toJson (or cfg.crash (eq cfg.password "' + WRONG_PASSWORD + '"))}}'
CONFIG: Final = config_template(
    ', "release": "{{pkg.ident}}", "password": {{toJson cfg.password}}, "db": "' + BOUND + '"'
).replace("{{toJson cfg.crash}}", CRASH)
# The service renders its release, `word`, `password` and bind, and restarts if one changes.
PACKAGE: Final[Mapping[str, str]] = {
    "default.toml": DEFAULTS,
    "config/service.json": CONFIG,
    "service.toml": f"[ready]\nexec = '{READY}'\ninterval_s = 0.5\ndeadline_s = 60\n",
    "EXPORTS": "port=port\n",
    "BINDS_OPTIONAL": "db=port\n",
}
LIBRARY: Final[Mapping[str, str]] = {"hooks/run": ""}  # This package is not a service.
# The files that make a release exit as soon as it starts.
CRASHES: Final[Mapping[str, str]] = {"config/service.json": CONFIG.replace(CRASH, "true")}
PEERS: Final = "{{#eachAlive svc.members}}{{sys.ip}} {{/eachAlive}}"


def extend_config(**templates: str) -> dict[str, str]:
    """Return the files of a service that also renders these templates, and restarts for them."""
    members = "".join(f'"{key}": "{template}", ' for key, template in templates.items())
    return {"config/service.json": "{" + members + CONFIG.removeprefix("{")}


@dataclass(slots=True, kw_only=True)
class Process:
    """One run of a service, with the rendered configuration and group files that it found.

    `config` is empty unless the package runs the test service. Times are in virtual seconds.
    """

    host: str
    service: str
    config: Mapping[str, Any]
    files: Mapping[str, bytes]
    started_at: float
    term: int = 0  # The fencing token with which it was started, if it leads.
    ended_at: float | None = None

    @property
    def is_responding(self) -> bool:
        return self.ended_at is None and not self.config.get("crash")


class RecordingHolder(SimulatedHolder):
    """The holder of one host.

    It calls `on_start` with each new service process, and `on_stop` just before a signal from the
    supervisor ends one.
    """

    def __init__(
        self,
        world: World,
        host: str,
        *,
        on_start: Callable[[Process], None],
        on_stop: Callable[[Process], None],
    ) -> None:
        super().__init__(count(FIRST_PID))
        self._world, self._host = world, host
        self._on_start, self._on_stop = on_start, on_stop
        self._processes: dict[str, Process] = {}  # The running ones, by start ID.

    def get_process(self, service: str) -> Process | None:
        """Return the running process that has the service's name in the holder."""
        return self._processes.get(self.running().get(service, ""))

    def disconnect(self) -> None:
        self._events.put_nowait(Lost(reason="the holder has closed the connection"))

    def set_deadline(self, service: str, until: float | None) -> None:
        super().set_deadline(service, until)
        if until is not None:
            self._world.after(max(0.0, until - clock.now()), self._enforce, service, until)

    def _enforce(self, service: str, until: float) -> None:
        if self.deadlines.get(service) == until:
            for held in list(self._held.values()):
                if held.service.partition(".")[0] == service:
                    self._record_exit(held, None, SIGKILL)

    async def notify_attached(self) -> None: ...

    async def shutdown(self) -> None:
        self.lose_power()

    async def start(self, name: str, request: StartRequest) -> HeldProcess:
        held = await super().start(name, request)
        if (config_path := self._programs[held.start_id].service) is not None:
            rendered = json.loads(config_path.read_text())
        elif self._programs[held.start_id].after_s is None:
            rendered = {}
        else:
            return held  # An init hook or a job is not a service process.
        directory = Path(request.cwd)
        process = Process(
            host=self._host,
            service=directory.name,
            config=rendered,
            files=read_group_files(directory),
            started_at=self._world.now,
            term=int(request.env.get("LEADER_TERM", 0)),
        )
        self._processes[held.start_id] = process
        self._on_start(process)
        return held

    def lose_power(self) -> None:
        for process in self._processes.values():
            process.ended_at = self._world.now
        self._processes.clear()
        self.deadlines.clear()
        self.identity = f"{self._world.now} 1 1"
        super().lose_power()

    def _deliver_signal(self, held: HeldProcess, number: int) -> None:
        if number in (SIGTERM, SIGKILL) and held.start_id in self._processes:
            self._on_stop(self._processes[held.start_id])
        super()._deliver_signal(held, number)

    def _record_exit(self, held: HeldProcess, code: int | None, number: int | None) -> None:
        if (process := self._processes.pop(held.start_id, None)) is not None:
            process.ended_at = self._world.now
        super()._record_exit(held, code, number)


def read_group_files(service_directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in sorted(service_directory.glob("files/*"))}
