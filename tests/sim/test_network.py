"""Test the simulated network's datagrams, streams and faults."""

from typing import Any

import pytest

from supervisor.gossip.messages import Address
from tests.support.sim.network import GIVE_UP_S, Network, StreamEnd
from tests.support.sim.world import World

SENDER: Address = ("10.0.0.1", 9638)
RECEIVER: Address = ("10.0.0.2", 9638)


class Recorder:
    """A host that records everything it receives. A `number` is the host's ID for a stream."""

    def __init__(self, network: Network, address: Address) -> None:
        self.network, self.address = network, address
        self.events: list[Any] = []
        self.silent = False
        self.listening = True
        self.accepted_stream: tuple[StreamEnd, StreamEnd] | None = None
        network.hosts[address] = self  # type: ignore[assignment]

    def receive(self, data: Any, source: Address) -> None:
        self.events.append(data)

    def accept(self, stream: tuple[StreamEnd, StreamEnd]) -> None:
        self.accepted_stream = stream
        self.network.accepted(stream, self, 1)  # type: ignore[arg-type]

    def opened(self, number: int) -> None:
        self.events.append("opened")

    def frame(self, number: int, data: bytes) -> None:
        self.events.append(data)

    def closed(self, number: int) -> None:
        self.events.append("closed")


@pytest.fixture
def network() -> Network:
    return Network(World(seed=7))


def count_delivered(network: Network, count: int = 1000) -> int:
    """Send `count` datagrams, and return how many arrive."""
    recorder = Recorder(network, RECEIVER)
    for number in range(count):
        network.send(SENDER, RECEIVER, number)
    network.world.run(until=network.world.now + 60)
    return len(recorder.events)


def test_datagrams_are_lost_and_duplicated_at_the_configured_rates(network: Network) -> None:
    assert count_delivered(network) == 1000
    network.loss = 0.25
    assert 690 < count_delivered(network) < 810  # About 750 of 1,000.
    network.loss, network.duplication = 0.0, 0.1
    assert 1060 < count_delivered(network) < 1140  # About 1,100.


def test_blocked_link_affects_only_one_direction(network: Network) -> None:
    network.blocked.add((RECEIVER, SENDER))
    assert count_delivered(network, count=5) == 5
    network.blocked.add((SENDER, RECEIVER))
    assert count_delivered(network, count=5) == 0


def test_partition_blocks_both_directions_until_healed(network: Network) -> None:
    """A host that is not assigned to a side stays reachable."""
    network.sides.update({SENDER: 0, RECEIVER: 1})
    assert network.cut(SENDER, RECEIVER)
    assert network.cut(RECEIVER, SENDER)
    assert not network.cut(SENDER, ("10.0.0.3", 9638))
    network.isolated.add(SENDER)
    network.heal()
    assert count_delivered(network, count=5) == 5


def test_reordered_datagrams_arrive_out_of_order(network: Network) -> None:
    recorder = Recorder(network, RECEIVER)
    network.reorder = 0.3
    for number in range(200):
        network.world.at(number * 0.01, network.send, SENDER, RECEIVER, number)
    network.world.run(until=60)
    assert recorder.events != sorted(recorder.events)
    assert len(recorder.events) == 200


@pytest.mark.parametrize("loss", [0.0, 0.3])
def test_stream_delivers_all_frames_in_order_despite_packet_loss(
    network: Network, loss: float
) -> None:
    client, server = Recorder(network, SENDER), Recorder(network, RECEIVER)
    stream = network.connect(client, number=1, to=RECEIVER)  # type: ignore[arg-type]
    network.world.run(until=1)
    assert client.events == ["opened"]
    network.loss = loss
    frames = [bytes([number]) for number in range(100)]
    for frame in frames:
        network.write(*stream, frame)
    network.close(*stream)
    network.world.run(until=300)
    assert server.events == [*frames, "closed"]


def test_blocked_stream_times_out_at_both_ends(network: Network) -> None:
    client, server = Recorder(network, SENDER), Recorder(network, RECEIVER)
    stream = network.connect(client, number=1, to=RECEIVER)  # type: ignore[arg-type]
    network.world.run(until=1)
    network.blocked.add((SENDER, RECEIVER))
    network.write(*stream, b"lost")
    network.world.run(until=GIVE_UP_S + 5)
    assert client.events == ["opened", "closed"]
    assert server.events == ["closed"]


def test_connection_is_refused_without_a_listener_and_times_out_without_a_host(
    network: Network,
) -> None:
    client, server = Recorder(network, SENDER), Recorder(network, RECEIVER)
    server.listening = False
    network.connect(client, number=1, to=RECEIVER)  # type: ignore[arg-type]
    network.world.run(until=0.1)
    assert client.events == ["closed"]
    # A silent host does not even refuse, so this connection closes only after a timeout.
    server.silent = True
    network.connect(client, number=2, to=RECEIVER)  # type: ignore[arg-type]
    network.world.run(until=1)
    assert client.events == ["closed"]
    network.world.run(until=10)
    assert client.events == ["closed", "closed"]
