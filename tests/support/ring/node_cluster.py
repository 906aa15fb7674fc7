"""An in-memory network of gossip nodes for unit tests.

A node returns effects, such as sending a datagram, which this module executes synchronously.
Packets are passed as objects, and time only advances when a test calls `run`.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

from supervisor.gossip.engine.core.node import Node
from supervisor.gossip.keys.identity import MemberKey, announce
from supervisor.gossip.keys.keyring import Keyring
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import (
    ANY_RECEIVER,
    Address,
    Announcement,
    CloseStream,
    Effect,
    MemberClaim,
    MemberHealth,
    MessageKind,
    OpenStream,
    Packet,
    SendDatagram,
    WriteFrame,
)
from supervisor.gossip.presets import LAN, Preset
from supervisor.gossip.records.records import Records
from tests.support.sim.gossip.codec import PlainCodec

KEYRING = Keyring("test")
RING = KEYRING.ring_id
PROBE_PERIOD_S = LAN.period_s


def key_of(name: str) -> MemberKey:
    return MemberKey(name.encode().ljust(32, b"."))


def address_of(name: str) -> Address:
    return (f"10.0.0.{sum(name.encode()) % 250 + 1}", 9638)


def make_announcement(
    name: str,
    *,
    generation: int = 1,
    incarnation: int = 0,
    departing: bool = False,
    session: bytes = b"sessions",
) -> Announcement:
    """Return the signed announcement with which the named member describes itself."""
    host, port = address_of(name)
    return announce(
        key_of(name),
        ring=RING,
        generation=generation,
        incarnation=incarnation,
        session=session,
        host=host,
        port=port,
        name=name,
        departing=departing,
    )


def make_node(
    name: str,
    *,
    generation: int = 1,
    preset: Preset = LAN,
    session: bytes = b"sessions",
    known: Iterable[Announcement] = (),
    seed: int = 1,
) -> Node:
    return Node(
        key=key_of(name),
        generation=generation,
        session=session,
        address=address_of(name),
        name=name,
        ring=RING,
        preset=preset,
        codec=PlainCodec(KEYRING),
        rng=random.Random(f"{name} {seed}"),
        records=Records(RING),
        previous_peers=known,
    )


class NodeCluster:
    """A set of named nodes on one network.

    Set `is_blocked(source, destination)` to drop traffic. `effect_log` lists every effect with the
    name of its node.
    """

    def __init__(self, *names: str, preset: Preset = LAN) -> None:
        self.now = 0.0
        self.preset = preset
        self.nodes: dict[str, Node] = {}
        self.effect_log: list[tuple[str, Effect]] = []
        self.is_blocked: Callable[[Address, Address], bool] = lambda _from, _to: False
        self._queue: deque[Callable[[], None]] = deque()
        self._stream_peers: dict[tuple[str, int], tuple[str, int]] = {}
        for name in names:
            self.add(name)
        for node in self.nodes.values():
            self.execute(node, node.join([address_of(name) for name in names], self.now))

    def add(self, name: str, node: Node | None = None) -> Node:
        self.nodes[name] = node or make_node(name, preset=self.preset)
        self.execute(self.nodes[name], self.nodes[name].start(self.now))
        return self.nodes[name]

    def __getitem__(self, name: str) -> Node:
        return self.nodes[name]

    def name_of(self, node: Node) -> str:
        return next(name for name, candidate in self.nodes.items() if candidate is node)

    def find_name_at(self, address: Address) -> str | None:
        """Return the name of the node with this address, if any."""
        return next(
            (name for name, node in self.nodes.items() if node.members.me.address == address), None
        )

    def execute(self, node: Node, effects: list[Effect]) -> list[Effect]:
        """Execute a node's effects and all effects that they trigger, without advancing time."""
        name = self.name_of(node)
        for effect in effects:
            self.effect_log.append((name, effect))
            match effect:
                case SendDatagram(to, data):
                    self._queue_datagram(
                        node.members.me.address,
                        to,
                        lambda peer, data=data, name=name: self._receive(peer, data, name),
                    )
                case OpenStream(stream, to):
                    self._open(name, stream, to)
                case WriteFrame(stream, data):
                    self._queue_for_stream_peer(
                        name,
                        stream,
                        lambda peer, number, data=data: peer.receive_frame(number, data, self.now),
                    )
                case CloseStream(stream):
                    self._queue_for_stream_peer(
                        name, stream, lambda peer, number: peer.on_stream_closed(number, self.now)
                    )
        while self._queue:
            self._queue.popleft()()
        return effects

    def _queue_datagram(self, source: Address, to: Address, call: Callable[[str], None]) -> None:
        name = self.find_name_at(to)
        if name is not None and not self.is_blocked(source, to):
            self._queue.append(lambda: call(name))

    def _receive(self, name: str, data: Any, sender: str) -> None:
        if name in self.nodes:
            source = (
                self.nodes[sender].members.me.address
                if sender in self.nodes
                else address_of(sender)
            )
            self.execute(self.nodes[name], self.nodes[name].receive(data, source, self.now))

    def _open(self, name: str, stream: int, to: Address) -> None:
        peer = self.find_name_at(to)
        node = self.nodes[name]
        if (
            peer is None
            or self.is_blocked(node.members.me.address, to)
            or self.is_blocked(to, node.members.me.address)
        ):
            self._queue.append(
                lambda: self.execute(node, node.on_stream_closed(stream, self.now)) and None
            )
            return
        number, effects = self.nodes[peer].accept_stream(node.members.me.address, self.now)
        if number < 0:
            self._queue.append(
                lambda: self.execute(node, node.on_stream_closed(stream, self.now)) and None
            )
        else:
            self._stream_peers[name, stream], self._stream_peers[peer, number] = (
                (peer, number),
                (name, stream),
            )
            self._queue.append(
                lambda: self.execute(node, node.on_stream_opened(stream, self.now)) and None
            )
        self.execute(self.nodes[peer], effects)

    def _queue_for_stream_peer(
        self, name: str, stream: int, call: Callable[[Node, int], list[Effect]]
    ) -> None:
        end = self._stream_peers.get((name, stream))
        if end is not None and end[0] in self.nodes:
            self._queue.append(
                lambda: self.execute(self.nodes[end[0]], call(self.nodes[end[0]], end[1])) and None
            )

    def run(self, seconds: float) -> None:
        """Advance time, ticking each node at its deadlines."""
        until = self.now + seconds
        while self.nodes:
            node = min(self.nodes.values(), key=lambda candidate: candidate.deadline())
            if node.deadline() > until:
                break
            self.now = max(self.now, node.deadline())
            self.execute(node, node.tick(self.now))
        self.now = until

    def views(self) -> dict[str, str]:
        """Return each node's view of its peers, such as `b+ c?`.

        The suffixes are `+` alive, `?` suspect, `!` dead and `x` departed.
        """
        suffixes = "+?!x"
        return {
            name: " ".join(
                sorted(
                    f"{member.announcement.name}{suffixes[member.health]}"
                    for member in node.members
                    if member is not node.members.me
                )
            )
            for name, node in self.nodes.items()
        }

    def effects(self, name: str, kind: type[Any]) -> list[Any]:
        return [
            effect
            for node_name, effect in self.effect_log
            if node_name == name and isinstance(effect, kind)
        ]

    def packets(self, name: str) -> list[Packet]:
        # PlainCodec passes Packet objects instead of bytes.
        return [effect.data for effect in self.effects(name, SendDatagram)]  # type: ignore[misc]


def get_member(node: Node, name: str) -> RingMember:
    member = node.members.get(key_of(name).id)
    assert member is not None
    return member


def make_packet(
    sender: str,
    to: str | None,
    kind: MessageKind,
    *,
    counter: int = 1000,
    seq: int = 1,
    generation: int = 1,
    target: str = "",
    announcements: tuple[object, ...] = (),
    claims: tuple[MemberClaim, ...] = (),
) -> Packet:
    """Build a packet. `to` is None in a join ping, whose sender knows only an address.

    A receiver drops a repeated `counter` as a replay, so later packets use higher values. `seq`
    identifies a probe, and `target` is the member that a relay is asked to ping.
    """
    return Packet(
        key_of(sender).id,
        generation,
        counter,
        key_of(to).id if to else ANY_RECEIVER,
        0,
        kind,
        seq,
        key_of(target).id if target else b"",
        address_of(target) if target else None,
        announcements,  # type: ignore[arg-type]
        claims,
        (),
        (),
    )


def make_claim(
    subject: str,
    accuser: str,
    *,
    health: MemberHealth = MemberHealth.SUSPECT,
    incarnation: int = 0,
    generation: int = 1,
) -> MemberClaim:
    return MemberClaim(health, key_of(subject).id, generation, incarnation, key_of(accuser).id)


def extract_packets(effects: list[Effect]) -> list[Packet]:
    # The test codec passes objects instead of bytes.
    return [effect.data for effect in effects if isinstance(effect, SendDatagram)]  # type: ignore[misc]


def make_settled_cluster(*names: str) -> NodeCluster:
    """Return a cluster whose members know each other and have no pending broadcasts."""
    cluster = NodeCluster(*names)
    cluster.run(12 * PROBE_PERIOD_S)
    assert all(node.broadcasts.idle for node in cluster.nodes.values())
    cluster.effect_log.clear()
    return cluster
