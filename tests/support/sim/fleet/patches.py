"""Replace the supervisor's clock, randomness and operating system with those of a simulated fleet.

A replacement finds the machine on which it is called through the running event loop.
"""

from __future__ import annotations

import asyncio
import os
import re
import secrets
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from hashlib import blake2b
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, cast
from unittest.mock import patch

from msgspec.structs import replace
from nacl.bindings import crypto_box, crypto_box_NONCEBYTES, crypto_scalarmult_base

from stead.hosts import visitor
from supervisor import daemon
from supervisor.api import successor
from supervisor.api.host import Host
from supervisor.base import clock, exit_watchdog
from supervisor.base.journal.writer import Journal
from supervisor.base.part import HostPart
from supervisor.features.clouds.aws import cloud
from supervisor.features.metrics.sampler import Sampler
from supervisor.fleet import rebooter
from supervisor.fleet.data import observer
from supervisor.gossip.keys import identity
from supervisor.gossip.presets import PRESETS
from supervisor.health import port_checks
from supervisor.health.symptoms.disk_memory_clock_watch import HostWatch
from supervisor.holder.client.connection import HolderClient
from supervisor.model.addresses import Network
from supervisor.ring import own_address
from supervisor.service import site_probe
from supervisor.service.depot.depot_access import Depots
from supervisor.service.run import port_owner_lookup
from tests.support.sim.fleet import aws
from tests.support.sim.fleet.caches import cache_repeated_work
from tests.support.sim.fleet.host import SupervisorLoop
from tests.support.supervisor.simulated_depot import LongPollingDepots
from tests.support.supervisor.simulated_host import without_processes

if TYPE_CHECKING:
    from tests.support.sim.fleet.fleet import Fleet

START_WALL_S: Final = 1_800_000_000.0  # The Unix time at which every simulation starts.
# These parts read the CPU, memory and disk of the real machine, so they are not started.
MACHINE_PARTS: Final = (Sampler, HostWatch)
START_PARTS: Final = daemon.start_parts


def get_loop() -> SupervisorLoop:
    return cast(SupervisorLoop, asyncio.get_running_loop())


class FleetJournal(Journal):
    """A journal that echoes to the fleet's log, and fails the simulation on an internal error."""

    def __init__(self, path: Path, **_: Any) -> None:
        super().__init__(path)
        self._machine = get_loop().machine

    def write(self, kind: str, subject: str, because: str, **data: Any) -> None:
        super().write(kind, subject, because, **data)
        fleet, name = self._machine.fleet, self._machine.name
        state = f"{data['state']}: " if "state" in data else ""
        fleet.write_log(name, f"| {subject}: {state}{because}")
        if "traceback" in data:
            fleet.fail(AssertionError(f"{name}: {because}\n{data['traceback']}"))


class NoControlServer:
    """A control server without a socket. Commands are dispatched directly."""

    def __init__(self, *_: object) -> None: ...
    async def start(self) -> None: ...
    async def close(self, _: float) -> None: ...


async def connect_to_holder(_: Path) -> Any:
    holder = get_loop().machine.holder
    holder.connect()
    return holder


async def connect_to_next_holder(host: Host) -> Any:
    info = await host.holder.hello()
    return SimpleNamespace(info=info, set_deadline=host.holder.set_deadline)


async def run_hook(*arguments: Any, **options: Any) -> Any:
    return await get_loop().machine.holder.run_hook(*arguments, **options)


async def try_connection(address: str, port: int) -> OSError | None:
    """Simulated services have no sockets. They accept what `fleet.closed_ports` does not drop."""
    client = get_loop().machine
    tunnel_addresses = client.internals.census.network.addresses
    tunnel_keys = [key for key, other in tunnel_addresses.items() if other == address]
    if tunnel_keys:
        member = client.internals.ring.members.get(bytes.fromhex(tunnel_keys[0]))
        address = member.announcement.host
    server = next((host for host in client.fleet.hosts if host.address[0] == address), None)
    if server is None:  # It is lost.
        return TimeoutError()
    is_dropped = server is not client and (server.name, port) in client.fleet.closed_ports
    return TimeoutError() if is_dropped else None


async def run_system_command(script: str) -> str:
    if script == rebooter.REBOOT_COMMAND:
        get_loop().machine.reboot()
    return ""


def start_parts(host: Host, parts: Iterable[HostPart]) -> None:
    START_PARTS(host, [part for part in parts if not isinstance(part, MACHINE_PARTS)])
    get_loop().supervisor = host


def seal_box(message: bytes, public_key: bytes) -> bytes:
    """Implement libsodium's sealed box with an ephemeral key from the seeded `os.urandom`."""
    ephemeral_key = os.urandom(32)
    ephemeral_public_key = crypto_scalarmult_base(ephemeral_key)
    nonce = blake2b(ephemeral_public_key + public_key, digest_size=crypto_box_NONCEBYTES).digest()
    return ephemeral_public_key + crypto_box(message, nonce, public_key, ephemeral_key)


@contextmanager
def forget_stopped_hosts(after_s: float) -> Iterator[None]:
    """Make new supervisors forget stopped hosts sooner, since the default hour is slow to run."""
    presets = {name: replace(preset, forget_departed_s=after_s) for name, preset in PRESETS.items()}
    with patch.dict(PRESETS, presets):
        yield


@contextmanager
def patch_supervisor(fleet: Fleet) -> Iterator[None]:
    world = fleet.world
    entropy = Random(world.rng.getrandbits(64))

    def read_clock() -> float:
        loop = asyncio._get_running_loop()
        return world.now if loop is None else loop.time()

    def create_depots(*arguments: Any, **options: Any) -> Depots:
        return LongPollingDepots(Depots(*arguments, **options), fleet.depot)

    def try_from_outside(address: str, port: int) -> str:
        names = (host.name for host in fleet.hosts if host.address[0] == address)
        return "timed out" if (next(names, address), port) in fleet.closed_ports else ""

    replacements: dict[object, dict[str, object]] = {
        clock: {"now": read_clock, "wall": lambda: START_WALL_S + world.now},
        os: {"urandom": entropy.randbytes},
        secrets: {"token_bytes": entropy.randbytes, "randbits": entropy.getrandbits},
        identity: {"crypto_box_seal": seal_box},
        own_address: {
            "read_network": Network,
            "open_sockets": lambda _, **options: get_loop().open_sockets(**options),
        },
        cloud: {"open_cloud": lambda _: aws.open_cloud(fleet.aws, get_loop().machine.name)},
        HolderClient: {"connect": connect_to_holder},
        successor: {"_wait_for_next_holder": connect_to_next_holder},
        rebooter: {
            "is_reboot_due": lambda: get_loop().machine.needs_reboot,
            "run_command": run_system_command,
        },
        port_checks: {"read_listeners": port_checks.Listeners},
        port_owner_lookup: {"find_own_listeners": lambda *_: []},
        site_probe: {"try_connection": try_connection},
        visitor: {
            "try_connection": try_from_outside,
            "resolve": lambda _: set(),
            "getproxies": dict,
        },
        exit_watchdog: {"in_time": lambda: asyncio.sleep(0)},
        # The test service reports to the tests through these files, which are not its data.
        observer: {
            "NOT_DATA": re.compile(f"(up|notes)$|{observer.NOT_DATA.pattern}"),
            "POSTGRESQL_DATA": re.compile(f"up|notes|[0-9]+|{observer.POSTGRESQL_DATA.pattern}"),
        },
        daemon: {
            "ControlServer": NoControlServer,
            "Depots": create_depots,
            "Journal": FleetJournal,
            "start_parts": start_parts,
        },
    }
    with ExitStack() as stack:
        stack.enter_context(without_processes(run_hook))
        stack.enter_context(cache_repeated_work())
        for target, attributes in replacements.items():
            stack.enter_context(patch.multiple(target, **attributes))
        yield
