"""Choose random faults for a simulated ring, and inject them.

`draw_faults` derives the faults from a seed. Each kind of fault is absent from half of the runs, so
that each kind also occurs on its own. network.py implements the network faults, and checkers.py
checks the invariants.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable
from dataclasses import asdict, dataclass
from typing import Final

from supervisor.gossip.keys.keyring import Keyring
from supervisor.gossip.messages import MemberHealth
from tests.support.sim.gossip.checkers import SafetyChecker
from tests.support.sim.gossip.host import Disk, Host, ProcessState
from tests.support.sim.gossip.keyrings import with_key, with_primary_key, without_key
from tests.support.sim.gossip.ring import Ring

GROUPS: Final = ("redis.default", "web.default")


@dataclass(frozen=True, slots=True, kw_only=True)
class Faults:
    """The faults of one run.

    `loss`, `duplication` and `reorder` are probabilities per datagram. A count says how often a
    fault occurs, each time on a random host, at a random time and for a random duration.
    """

    members: int = 5
    periods: int = 40  # The duration of the fault phase, in gossip protocol periods.
    encrypted: bool = False
    loss: float = 0.0
    duplication: float = 0.0
    delay_s: float = 0.0015  # The maximum one-way latency.
    reorder: float = 0.0
    one_way: int = 0  # A link fails in one direction.
    partition: int = 0  # The network splits in two.
    # Hosts are isolated one after another, and reconnected in another order (FoundationDB's
    # swizzle-clogging).
    swizzled: int = 0
    crash_kept: int = 0  # A host crashes and keeps its disk.
    # A host crashes and loses its disk. A new member may reuse its address.
    crash_lost: int = 0
    pause: int = 0
    slow: int = 0  # A host needs up to 0.3 s for each event.
    drift: float = 0.0  # The maximum relative clock drift. Clocks also get a random offset.
    burst: int = 0  # A host publishes thirty records at once.
    rotation: int = 0  # The ring key is rotated.
    restored: int = 0  # A disk backup boots, instead of the original or alongside it.
    facts: int = 10
    documents: int = 5
    departure: int = 0

    def __str__(self) -> str:
        """List the size of the ring and the fields that differ from their defaults."""
        defaults = asdict(Faults())
        return " ".join(
            f"{name}={value:g}"
            for name, value in asdict(self).items()
            if value != defaults[name] or name == "members"
        )


def draw_faults(seed: int) -> Faults:
    """Derive random faults from a seed."""
    rng = random.Random(seed * 7919 + 1)

    def maybe(draw: Callable[[], float]) -> float:
        value = draw()
        return value if rng.random() < 0.5 else 0

    def count(maximum: int) -> int:
        return int(maybe(lambda: rng.randint(1, maximum)))

    return Faults(
        members=rng.randint(5, 9),
        periods=rng.randint(20, 50),
        encrypted=rng.random() < 0.2,
        loss=maybe(lambda: rng.uniform(0.01, 0.35)),
        duplication=maybe(lambda: rng.uniform(0.01, 0.3)),
        delay_s=rng.choice((0.0015, 0.02, 0.2)),
        reorder=maybe(lambda: rng.uniform(0.01, 0.2)),
        one_way=count(4),
        partition=count(2),
        swizzled=count(2),
        crash_kept=count(4),
        crash_lost=count(1),
        pause=count(3),
        slow=count(1),
        drift=maybe(lambda: rng.uniform(0.001, 0.1)),
        burst=count(2),
        rotation=count(1),
        restored=count(1),
        facts=rng.randint(0, 15),
        documents=rng.randint(0, 10),
        departure=count(1),
    )


class FaultInjector:
    """Injects faults into a running ring."""

    def __init__(self, ring: Ring, faults: Faults, safety: SafetyChecker | None = None) -> None:
        self.ring = ring
        self.faults = faults
        self.safety = safety
        self.is_finished = False
        self._serial = 0
        self._rng = ring.world.rng

    def begin(self) -> None:
        """Schedule all faults."""
        faults, network = self.faults, self.ring.network
        network.loss, network.duplication, network.reorder = (
            faults.loss,
            faults.duplication,
            faults.reorder,
        )
        network.delay_s = (network.delay_s[0], max(faults.delay_s, network.delay_s[0]))
        duration_s = faults.periods * self.ring.preset.period_s
        actions: dict[Callable[[], None], int] = {
            self._block_one_way: faults.one_way,
            self._partition: faults.partition,
            self._swizzle: faults.swizzled,
            self._crash_keeping_disk: faults.crash_kept,
            self._crash_losing_disk: faults.crash_lost,
            self._pause: faults.pause,
            self._slow_down: faults.slow,
            self._publish_burst: faults.burst,
            self._restore: faults.restored,
            self._publish: faults.facts,
            self._apply: faults.documents,
            self._depart: faults.departure,
            self._rotate: faults.rotation if faults.encrypted else 0,
        }
        for action, times in actions.items():
            for _ in range(times):
                self.ring.world.after(self._rng.uniform(0.0, duration_s), action)

    def end(self) -> None:
        """Heal the network, and resume or restart the hosts. Lost disks stay lost."""
        self.is_finished = True
        self.ring.network.heal()
        for host in list(self.ring.hosts.values()):
            host.slow_s = 0.0
            host.silent = False
            if host.state is ProcessState.PAUSED:
                host.resume()
            if host.state is ProcessState.DOWN and not host.retired:
                host.start()
        self.reconnect_islands()

    def reconnect_islands(self) -> None:
        """Join groups of hosts that know nothing of each other, as an operator would have to."""
        islands: list[set[str]] = []
        for host in self.ring.up:
            names = {other.name for other in self.ring.up if self._knows(host, other)} | {host.name}
            overlapping = [island for island in islands if island & names]
            islands = [island for island in islands if not island & names]
            islands.append(names.union(*overlapping))
        first = next(host for host in self.ring.up if host.name in islands[0])
        for island in islands[1:]:
            for host in self.ring.up:
                if host.name in island:
                    host.peers.add(first.address)
                    host.join([first.address])
                    break

    def _knows(self, host: Host, other: Host) -> bool:
        """Return whether `host` knows `other` itself, and not merely its clone."""
        has_clone = sum(candidate.id == other.id for candidate in self.ring.up) > 1
        return any(
            peer.id == other.id
            and peer.health is not MemberHealth.DEPARTED
            and (not has_clone or peer.address == other.address)
            for peer in host.node.members
        )

    # --- The faults

    def _choose_host(self, among: Iterable[Host] | None = None) -> Host | None:
        running = [
            host
            for host in (among or self.ring.up)
            if host.state is ProcessState.UP and not host.node.own_announcement.departing
        ]
        return self._rng.choice(running) if running and not self.is_finished else None

    def _schedule(self, low_s: float, high_s: float, callback: Callable[[], None]) -> None:
        self.ring.world.after(
            self._rng.uniform(low_s, high_s), lambda: None if self.is_finished else callback()
        )

    def _block_one_way(self) -> None:
        sender, other_host = self._choose_host(), self._choose_host()
        if sender is None or other_host is None or sender is other_host:
            return
        pair = (sender.address, other_host.address)
        blocked = self.ring.network.blocked
        blocked.add(pair)
        self._schedule(2.0, 20.0, lambda: blocked.discard(pair))

    def _partition(self) -> None:
        if self.is_finished:
            return
        sides = self.ring.network.sides
        sides.clear()
        for host in self.ring.hosts.values():
            sides[host.address] = self._rng.randrange(2)
        self._schedule(3.0, 25.0, sides.clear)

    def _swizzle(self) -> None:
        if self.is_finished:
            return
        isolated = self.ring.network.isolated
        victims = [host.address for host in self.ring.hosts.values() if self._rng.random() < 0.5]
        for address in self._rng.sample(victims, len(victims)):
            self._schedule(0.0, 4.0, lambda address=address: isolated.add(address))  # type: ignore[misc]
            self._schedule(5.0, 12.0, lambda address=address: isolated.discard(address))  # type: ignore[misc]

    def _crash_keeping_disk(self) -> None:
        host = self._choose_host()
        if host is None or len(self.ring.up) < 3:
            return
        host.crash(silent=self._rng.random() < 0.5)
        self._schedule(
            0.5,
            20.0,
            lambda: host.start() if host.state is ProcessState.DOWN and not host.retired else None,
        )

    def _crash_losing_disk(self) -> None:
        """Crash a host permanently, and sometimes give its address to a new member."""
        host = self._choose_host()
        if host is None or len(self.ring.up) < 4:
            return
        host.crash(keep=False)
        host.retired = True
        if self._rng.random() < 0.7:
            self._schedule(0.1, 15.0, lambda: self._start_replacement(host))

    def _start_replacement(self, lost_host: Host) -> None:
        self._serial += 1
        peers = [host.address for host in self.ring.up if host is not lost_host]
        replacement = self.ring.add(f"stranger{self._serial}", peers=peers, at=lost_host.address)
        replacement.start()

    def _pause(self) -> None:
        host = self._choose_host()
        if host is not None:
            host.pause()
            self._schedule(
                0.3, 15.0, lambda: host.resume() if host.state is ProcessState.PAUSED else None
            )

    def _slow_down(self) -> None:
        host = self._choose_host()
        if host is not None:
            host.slow_s = 0.3

    def _publish_burst(self) -> None:
        host = self._choose_host()
        if host is not None:
            facts = {f"burst/{number}": self._rng.randbytes(200) for number in range(30)}
            host.publish({**host.disk.facts, **facts})

    def _publish(self) -> None:
        """Publish, change or withdraw a fact."""
        host = self._choose_host()
        if host is None:
            return
        facts, key = dict(host.disk.facts), f"service/{self._rng.randrange(4)}"
        if key in facts and self._rng.random() < 0.3:
            del facts[key]
        else:
            facts[key] = self._rng.randbytes(self._rng.choice((20, 200, 4_000)))
        host.publish(facts)

    def _apply(self) -> None:
        """Write a service group's document, or occasionally delete one."""
        host = self._choose_host()
        if host is None:
            return
        kind = self._rng.choice(("config", "file/motd"))
        body = (
            None
            if self._rng.random() < 0.1
            else self._rng.randbytes(self._rng.choice((50, 700, 20_000)))
        )
        host.apply(f"group/{self._rng.choice(GROUPS)}/{kind}", body)

    def _depart(self) -> None:
        host = self._choose_host()
        if host is None or len(self.ring.up) < 4:
            return
        host.depart()
        host.retired = True
        self.ring.world.after(
            3.0, lambda: host.crash() if host.state is not ProcessState.DOWN else None
        )

    def _restore(self) -> None:
        """Back up a disk now, and later boot the backup instead of or alongside the original."""
        host = self._choose_host()
        if host is None:
            return
        copy = host.copy_disk()
        beside = self._rng.random() < 0.5
        self._schedule(1.0, 20.0, lambda: self._start_copy(host, copy, beside=beside))

    def _start_copy(self, host: Host, copy: Disk, *, beside: bool) -> None:
        if host.retired:
            return
        if self.safety is not None:
            self.safety.allow_clone(host.node.own_announcement.public_key)
        if beside:
            self._serial += 1
            peers = [peer.address for peer in self.ring.up]
            self.ring.add(f"copy{self._serial}", peers=peers, disk=copy).start()
        else:
            if host.state is not ProcessState.DOWN:
                host.crash()
            host.disk = copy
            host.start()

    def _rotate(self) -> None:
        """Rotate the ring key while packets are in flight.

        Each host adds the new key, switches to it and removes the old key, at its own pace.
        """
        if self.is_finished:
            return
        ring, old_key = self.ring, self.ring.keyring.primary
        assert old_key is not None
        new_key = self._rng.randbytes(32)

        def step(change: Callable[[Keyring], Keyring]) -> None:
            ring.change_keyring(None, change)
            for host in ring.hosts.values():
                ring.world.after(2.9 * self._rng.random(), ring.change_keyring, host, change)

        step(lambda keyring: with_key(keyring, new_key))
        ring.world.after(3.0, step, lambda keyring: with_primary_key(keyring, new_key))
        ring.world.after(6.0, step, lambda keyring: without_key(keyring, old_key))
