"""A simulated ring (a gossip cluster) with its clock, network, hosts and event listeners.

IDs, sessions and nonces come from the seeded random number generator. Signatures are real, but
their verification is cached, because every host verifies the same ones. A `plain` ring passes
packets as objects, and an encrypted ring uses the production codec.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

from supervisor.gossip.keys.identity import verify
from supervisor.gossip.keys.keyring import Keyring
from supervisor.gossip.messages import Address, Effect, MemberHealth
from supervisor.gossip.presets import LAN, Preset
from supervisor.gossip.wire.codec import Codec
from tests.support.sim.gossip.codec import PlainCodec
from tests.support.sim.gossip.host import Disk, Host, Listener, ProcessState
from tests.support.sim.network import Network
from tests.support.sim.world import World

PORT: Final = 9638
RING: Final = "simulated"


class Ring:
    """The hosts of one ring."""

    def __init__(self, *, seed: int, preset: Preset = LAN, plain: bool = True) -> None:
        self.world = World(seed)
        self.network = Network(self.world)
        self.preset = preset
        self.plain = plain
        self.first_key: bytes | None = None if plain else self.world.rng.randbytes(32)
        self.keyring = Keyring(RING, self.first_key)  # New hosts get this keyring.
        self.id = self.keyring.ring_id
        self.hosts: dict[str, Host] = {}
        self.listeners: list[Listener] = []
        self._verified: dict[tuple[bytes, bytes, bytes], bool] = {}

    def verify(self, public_key: bytes, message: bytes, signature: bytes) -> bool:
        """Verify a signature with `identity.verify`, and cache the result."""
        cache_key = (public_key, message, signature)
        is_valid = self._verified.get(cache_key)
        if is_valid is None:
            is_valid = self._verified[cache_key] = verify(*cache_key)
        return is_valid

    def codec(self) -> Codec | PlainCodec:
        return (
            PlainCodec(self.keyring)
            if self.plain
            else Codec(self.keyring, self.world.rng.randbytes)
        )

    def change_keyring(self, host: Host | None, change: Callable[[Keyring], Keyring]) -> None:
        """Change the keyring of `host`, or that of future hosts if `host` is None."""
        if host is None:
            self.keyring = change(self.keyring)
        else:
            host.codec.keyring = change(host.codec.keyring)

    def add(
        self,
        name: str,
        *,
        peers: Iterable[Address] = (),
        at: Address | None = None,
        disk: Disk | None = None,
    ) -> Host:
        """Add a host without starting it. Pass `at` to reuse the address of a former host."""
        number = len(self.hosts) + 1
        address = at or (f"10.{number >> 16}.{number >> 8 & 255}.{number & 255}", PORT)
        host = Host(
            self,
            name,
            address,
            disk or Disk(seed=self.world.rng.randbytes(32)),
            self.codec(),
            peers,
        )
        self.hosts[name] = host
        return host

    def grow(self, count: int, *, facts: dict[str, bytes] | None = None) -> list[Host]:
        """Add `count` hosts that already know each other, and start them within one period.

        This bypasses the join protocol, and is meant for benchmarks.
        """
        hosts = [self.add(f"m{number:04}") for number in range(count)]
        for host in hosts:
            host.disk.facts = dict(facts or {})
            host.prepare()
        for host in hosts:
            for other in hosts:
                if other is not host:
                    host.node.members.admit(
                        other.id, other.node.own_announcement, MemberHealth.ALIVE, 0.0
                    )
            self.world.after(self.world.rng.random() * self.preset.period_s, host.begin)
        return hosts

    def notify(self, host: Host, event: str, payload: Any, effects: list[Effect]) -> None:
        for listener in self.listeners:
            listener(host, event, payload, effects)

    def run(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)

    def periods(self, count: float) -> None:
        """Advance the clock by `count` gossip protocol periods."""
        self.run(count * self.preset.period_s)

    @property
    def up(self) -> list[Host]:
        """The hosts whose process is running or paused."""
        return [host for host in self.hosts.values() if host.state is not ProcessState.DOWN]
