"""Several production supervisors in one ring, in virtual time.

    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1")
        fleet.load("t/web", strategy="rolling", load_balancers=[BALANCER])
        a, b, c = fleet.add_hosts(3)
        fleet.until_serving(word="first")
        fleet.partition([a], [b, c])
        b.stead("config", "apply", "web.default", "word=second")
        fleet.heal()
        fleet.until_serving(word="second")
        assert fleet.balancer.healthy == ["h1", "h2", "h3"]

Each host runs `daemon.supervise` with its own root directory, as an instance of an Auto Scaling
group. The processes (service.py), the network, the depot and the AWS API (aws.py) are
simulated. Time advances only during waits and commands. An internal error in any supervisor fails
the test, and a failure prints the end of all hosts' journals.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from hart.keys.cache import KeyCache, generate_ring_key, parse_key
from hart.root import Root
from supervisor.base.control.signed import Sign
from supervisor.model.lock.operator_list import OperatorList
from supervisor.model.settings import GOSSIP_PORT, HttpSettings, RingSettings, Settings
from supervisor.ring.lock.files import apply_launch_setting
from tests.support.sim.fleet import aws, balancer
from tests.support.sim.fleet.balancer import Balancer
from tests.support.sim.fleet.data_worker import simulating_data_worker
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.patches import patch_supervisor
from tests.support.sim.fleet.service import PACKAGE, Process
from tests.support.sim.network import Network
from tests.support.sim.world import Trace, World
from tests.support.supervisor.simulated_depot import SimulatedDepot

BALANCER: Final = balancer.OPTION  # The load balancer of the service `web`.
RING: Final = "fleet"
TIMESTAMP: Final = "20260101000000"
DEADLINE_S: Final = 600.0
POLL_S: Final = 0.25  # The interval at which `until` evaluates its condition.
STARTUP_S: Final = 1.0  # A new process needs this long to pass a readiness probe or health check.
LOG_LINES_SHOWN: Final = 80


class Fleet:
    """The simulated hosts, with their network, depot, load balancer and AWS account.

    `hosts` holds the hosts that have not been removed, and `processes` every service process in the
    order of their starts. The callbacks in `on_start` receive each new process. Those in `on_stop`
    receive a process just before its supervisor's signal reaches it. `trace` holds what is visible
    from outside, and `log` adds the journals.
    """

    def __init__(self, directory: Path, seed: int, settings: Mapping[str, Any]) -> None:
        self.world = World(seed)
        self.network = Network(self.world)
        self.depot = SimulatedDepot()
        self.balancer = Balancer(self.world, self._passes_health_check)
        self.aws = aws.Account(self.world, self.balancer)
        self.hosts: list[FleetHost] = []
        self.processes: list[Process] = []
        self.closed_ports: set[tuple[str, int]] = set()  # Each with the name of its host.
        self.on_start: list[Callable[[Process], None]] = []
        self.on_stop: list[Callable[[Process], None]] = []
        self.trace = Trace()
        self.log: list[str] = []
        self.sign: Sign | None = None  # If set, `ask` responds to the challenges of a locked ring.
        self.is_closed = False
        self._directory, self._settings = directory, settings
        self._machines: dict[str, FleetHost] = {}  # This includes the removed hosts.
        self._services: dict[str, Mapping[str, Any]] = {}
        self._failure: BaseException | None = None
        self._ring_key: Any = None

    @property
    def now(self) -> float:
        return self.world.now

    # --- Packages and services

    def publish(
        self, version: str, files: Mapping[str, str] | None = None, *, channel: str = "stable"
    ) -> str:
        """Publish the test service as `origin/name/version`, and return the release's ident.

        `files` adds to or replaces the files in `service.PACKAGE`.
        """
        ident = f"{version}/{TIMESTAMP}"
        self.note("depot", f"publishes {ident}")
        self.depot.publish(ident, channel, files={**PACKAGE, **(files or {})})
        return ident

    def load(self, ident: str, **options: Any) -> None:
        """Load a service on all current and future hosts, without waiting for it to start."""
        self._services[ident] = options
        for host in self.hosts:
            host.load(ident, wait_s=0, **options)

    # --- Hosts

    def add_host(
        self,
        *,
        load: bool = True,
        operators: OperatorList | None = None,
        iam_role: str = aws.ROLE,
        roles_tag: str | None = None,
        volume: Path | None = None,
        **settings: Any,
    ) -> FleetHost:
        """Launch a host, wait for its supervisor, and load the fleet's services if `load` is set.

        Hosts are named h1, h2 and so on. `settings` overrides fields of `Settings`, and `operators`
        stands for `--operators`. `volume` has the service directories of a terminated host.
        """
        host = self._create_host(settings)
        instance = self.aws.instances[host.name]
        instance.iam_role, instance.roles_tag = iam_role, roles_tag
        if volume is not None:
            volume.rename(host.root.path / volume.name)
        if operators is not None:
            apply_launch_setting(host.settings.ring_state_dir, operators)
        host.power_on()
        self.step_until(f"{host.name} is up", lambda: host.is_up)
        if load:
            self.load_services(host)
        return host

    def load_services(self, host: FleetHost) -> None:
        for ident, options in self._services.items():
            host.load(ident, wait_s=0, **options)

    def store_ring_key(self, text: str) -> None:
        """Replace the key that new hosts get."""
        self._ring_key = parse_key(text.encode(), thing="ring key")

    def add_hosts(self, count: int, **options: Any) -> list[FleetHost]:
        return [self.add_host(**options) for _ in range(count)]

    def launch_hosts(self, count: int) -> list[FleetHost]:
        """Launch hosts at the same time, without loading services."""
        hosts = [self._create_host({}) for _ in range(count)]
        for host in hosts:
            host.power_on()
        self.until("all hosts are up", lambda: all(host.is_up for host in hosts))
        return hosts

    def _create_host(self, overrides: Mapping[str, Any]) -> FleetHost:
        number = len(self._machines) + 1
        name, address = f"h{number}", f"10.0.{number >> 8}.{number & 255}"
        root = Root(self._directory / name)
        self._ring_key = self._ring_key or generate_ring_key(RING, TIMESTAMP)
        KeyCache.choose(root, {}).store(self._ring_key)
        ring = RingSettings(
            name=RING,
            listen=(address, GOSSIP_PORT),
            sources=(f"ec2:asg:{aws.SCALING_GROUP}",),
            mdns=False,
        )
        fields: dict[str, Any] = {
            "hostname": name,
            "ring": ring,
            "http": HttpSettings(listen=None),
            "own_user": True,
            "auto_scaling": True,
            "aws_identity": True,
            "verify_period_s": 0.0,
            **self._settings,
            **overrides,
        }
        host = self._machines[name] = FleetHost(self, Settings(root=root, **fields))
        self.aws.instances[name] = aws.Instance(f"i-{number:08x}", address)
        self.hosts.append(host)
        return host

    def remove_host(self, *hosts: FleetHost) -> None:
        """Terminate hosts as their Auto Scaling group does: they drain, stop and leave the ring."""
        for host in hosts:
            self.announce_termination(host)
        self.await_termination(*hosts)

    def announce_termination(self, host: FleetHost) -> None:
        self.note(host.name, "is being terminated")
        host.is_shutting_down = True
        instance = self.aws.instances[host.name]
        instance.target_state, instance.lifecycle_state = "Terminated", "Terminating:Wait"

    def await_termination(self, *hosts: FleetHost) -> None:
        remaining = list(hosts)
        while remaining:
            self.until(
                f"one of {remaining} has shut down",
                lambda: not all(host.is_powered for host in remaining),
                within_s=2000,
            )
            for host in [host for host in remaining if not host.is_powered]:
                self.lose_host(host)
                remaining.remove(host)

    def lose_host(self, host: FleetHost) -> None:
        """Terminate a host without notice."""
        if host.is_powered:
            host.power_off()
        self.aws.instances[host.name].state = "terminated"
        self.balancer.deregister(host.name)
        self.hosts.remove(host)

    def partition(self, *sides: Sequence[FleetHost]) -> None:
        """Cut the ring's traffic between the sides. AWS and the depot stay reachable."""
        self.note("network", f"is partitioned: {sides}")
        self.network.sides = {
            host.address: number for number, side in enumerate(sides) for host in side
        }

    def isolate(self, host: FleetHost) -> None:
        self.partition([host], [other for other in self.hosts if other is not host])

    def heal(self) -> None:
        self.note("network", "is healed")
        self.network.heal()

    # --- Time

    def wait(self, seconds: float) -> None:
        self.world.run(self.now + seconds)
        self._raise_failure()

    def wait_for(self, condition: Callable[[], object], within_s: float) -> bool:
        """Advance the time until the condition is true, and return False after `within_s`."""
        deadline = self.now + within_s
        while not condition():
            if self.now >= deadline:
                return False
            self.wait(POLL_S)
        return True

    def until(
        self, description: str, condition: Callable[[], object], *, within_s: float = DEADLINE_S
    ) -> None:
        assert self.wait_for(condition, within_s), f"not within {within_s:g} s: {description}"

    def until_serving(self, service: str = "web", **config: object) -> None:
        """Wait until every host serves these rendered values, also at its load balancer if any."""

        def is_serving(host: FleetHost) -> bool:
            if not host.is_up or not host.serves(service, **config):
                return False
            instance = host.internals.services[service]
            return instance.serving and not instance.registration.wait_reason

        self.until(f"{service} serves {config}", lambda: all(map(is_serving, self.hosts)))

    def step_until(self, description: str, condition: Callable[[], object]) -> None:
        """Run single events until the condition, which must not send commands, is true."""
        deadline = self.now + DEADLINE_S
        while not condition():
            assert self.now < deadline, f"not within {DEADLINE_S:g} s: {description}"
            self.world.step()
            self._raise_failure()

    # --- Observations

    def _passes_health_check(self, name: str) -> bool:
        process = self._machines[name].process("web")
        if process is None or not process.is_responding:
            return False
        return self.now - process.started_at >= STARTUP_S

    def record_start(self, process: Process) -> None:
        if self.is_closed:
            return
        self.note(process.host, f"starts {process.service}: {process.config} {process.files}")
        self.processes.append(process)
        for callback in self.on_start:
            callback(process)

    def record_stop(self, process: Process) -> None:
        if self.is_closed:
            return
        self.note(process.host, f"stops {process.service}")
        for callback in self.on_stop:
            callback(process)

    def note(self, subject: str, event: str) -> None:
        """Add an event to the trace and the log."""
        if not self.is_closed:
            self.write_log(subject, event)
            self.trace.add(self.log[-1])

    def write_log(self, subject: str, text: str) -> None:
        if not self.is_closed:
            self.log.append(f"{self.now:9.3f} {subject} {text}")

    def fail(self, error: BaseException) -> None:
        """Make the current wait raise an error. A supervisor would catch an exception."""
        if self._failure is None:
            self._failure = error
            self.write_log("FAILURE", str(error))

    def _raise_failure(self) -> None:
        if self._failure is not None:
            raise self._failure

    def close(self) -> None:
        self.is_closed = True
        loops = [loop for host in self._machines.values() for loop in host.loops]
        for loop in loops:
            loop.kill()
        for loop in loops:
            loop.dispose()


@contextmanager
def simulated_fleet(
    directory: Path, *, seed: int = 1, snapshot: bool = False, **settings: Any
) -> Iterator[Fleet]:
    """Create a fleet without hosts.

    `snapshot` enables `--ring-snapshot`. `settings` overrides fields of every host's `Settings`.
    """
    if snapshot:
        settings["ring_snapshot"] = aws.SNAPSHOT_URL
    fleet = Fleet(directory, seed, settings)
    with patch_supervisor(fleet), simulating_data_worker(fleet) as fleet.data_worker:
        try:
            yield fleet
        except Exception as error:
            error.add_note("\n".join(fleet.log[-LOG_LINES_SHOWN:]))
            raise
        finally:
            fleet.close()
