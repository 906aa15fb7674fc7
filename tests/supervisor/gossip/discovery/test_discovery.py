"""Tests for peer discovery: address parsing, peer files, mDNS and the loop that joins peers."""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import AsyncIterator, Iterable, Sequence
from pathlib import Path

import pytest

from steadlib.errors import UsageError
from steadlib.limits import DISCOVERY_PEERS_MAX, RING_JOINS_MAX
from supervisor.gossip.discovery import watchfile
from supervisor.gossip.discovery.all_sources import SCHEMES, parse_source
from supervisor.gossip.discovery.follow import DiscoveryRunner
from supervisor.gossip.discovery.mdns import MdnsSource
from supervisor.gossip.discovery.source import ErrorReporter, parse_peer
from supervisor.gossip.discovery.static import StaticSource
from supervisor.gossip.discovery.watchfile import DISCOVERY_FILE_MAX, PeerFileSource, parse_lines
from supervisor.gossip.messages import Address

WAIT_S = 20.0


async def wait_for_addresses(
    source: AsyncIterator[frozenset[Address]],
    expected: Iterable[Address],
    messages: Sequence[str] = (),
    message_count: int = 0,
) -> None:
    """Wait until the source yields exactly `expected` and enough messages have been logged."""
    async with asyncio.timeout(WAIT_S):
        async for addresses in source:
            if addresses == frozenset(expected) and len(messages) >= message_count:
                return


@pytest.mark.parametrize(
    ("text", "peer"),
    [
        ("db-1", ("db-1", 9638)),
        ("db-1:7000", ("db-1", 7000)),
        (" 192.0.2.7 ", ("192.0.2.7", 9638)),
        ("192.0.2.7:1", ("192.0.2.7", 1)),
        ("2001:db8::7", ("2001:db8::7", 9638)),
        ("[2001:db8::7]", ("2001:db8::7", 9638)),
        ("[2001:db8::7]:7000", ("2001:db8::7", 7000)),
        ("::1", ("::1", 9638)),
    ],
)
def test_peer_is_parsed_into_host_and_port(text: str, peer: tuple[str, int]) -> None:
    """The default gossip port is 9638."""
    assert parse_peer(text) == peer


@pytest.mark.parametrize(
    "text",
    [
        "",
        ":",
        "db-1:",
        ":7000",
        "db-1:0",
        "db-1:65536",
        "db-1:x",
        "db-1:७",
        "[db-1]:7000",
        "[::1",
        "[::1]7000",
        "a:b:c",
        "a b",
        "a/b",
        "a,b",
        "x\n",
    ],
)
def test_invalid_peer_is_rejected(text: str) -> None:
    with pytest.raises(UsageError, match="must have the form HOST"):
        # A trailing newline would be stripped, so the last case uses another control character.
        parse_peer(text.replace("x\n", "x\x07"))


@pytest.mark.parametrize("text", ["fe80::1", "[fe80::1%eth0]:9638"])
def test_link_local_peer_is_rejected(text: str) -> None:
    """Members share their addresses, but a link-local address is only valid on one interface."""
    with pytest.raises(UsageError, match="link-local"):
        parse_peer(text)


@pytest.mark.parametrize("text", ["", "dns", "dns:", "ftp:x"])
def test_unknown_scheme_error_lists_the_supported_schemes(text: str) -> None:
    with pytest.raises(UsageError) as caught:
        parse_source(text, print)
    # An error's `next` is the step that it suggests to the user.
    assert all(scheme in caught.value.next for scheme in SCHEMES)


def test_peer_file_has_one_peer_per_line_and_allows_comments() -> None:
    """An invalid line is reported and skipped."""
    peers, errors = parse_lines("# ring\n\ndb-1\n db-2:7000 # the other\nnot a peer\n")
    assert peers == [("db-1", 9638), ("db-2", 7000)]
    assert [error.partition(":")[0] for error in errors] == ["line 5"]


@pytest.mark.asyncio
async def test_a_watched_file_is_read_when_it_appears_and_when_it_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watchfile, "PEER_FILE_POLL_S", 0.02)
    path, messages = tmp_path / "peers", list[str]()
    source = PeerFileSource(path, messages.append).addresses()
    await wait_for_addresses(source, [])
    path.write_text("127.0.0.1:7001\n")
    await wait_for_addresses(source, [("127.0.0.1", 7001)])
    path.write_text("127.0.0.1:7001\n[::1]:7002\nnot a peer\n")
    await wait_for_addresses(
        source, [("127.0.0.1", 7001), ("::1", 7002)], messages, message_count=1
    )
    assert len(messages) == 1
    assert "line 3" in messages[0]
    path.unlink()
    await wait_for_addresses(source, [])
    assert messages[1:] == ["all entries are valid again"]
    await source.aclose()  # type: ignore[attr-defined]


def test_peer_file_is_truncated_at_the_peer_limit() -> None:
    """Each peer costs a DNS query."""
    peers, errors = parse_lines(
        "\n".join(f"db-{number}" for number in range(DISCOVERY_PEERS_MAX + 1))
    )
    assert len(peers) == DISCOVERY_PEERS_MAX
    assert "only the first" in errors[0]


@pytest.mark.asyncio
@pytest.mark.parametrize("kind", ["directory", "pipe", "large"])
async def test_unusable_peer_file_is_reported_without_blocking(tmp_path: Path, kind: str) -> None:
    path, messages = tmp_path / "peers", list[str]()
    match kind:
        case "directory":
            path.mkdir()
        case "pipe":
            os.mkfifo(path)
        case _:
            path.write_bytes(b"#" * (DISCOVERY_FILE_MAX + 1))
    source = PeerFileSource(path, messages.append)
    await wait_for_addresses(source.addresses(), [], messages, message_count=1)
    assert "retrying" in messages[0]


@pytest.mark.asyncio
async def test_unresolvable_name_is_reported_and_other_peers_are_kept() -> None:
    messages = list[str]()
    source = StaticSource("--peer", ["127.0.0.1:7001", "no-such-host.invalid"], messages.append)
    await wait_for_addresses(source.addresses(), [("127.0.0.1", 7001)], messages, message_count=1)
    assert len(messages) == 1
    assert "no-such-host.invalid" in messages[0] and source.error_reporter.current_error  # noqa: PT018


class FakeSource:
    """A discovery source that yields fixed addresses once."""

    error_reporter = ErrorReporter(print, "", 1.0)

    def __init__(self, name: str, *addresses: Address) -> None:
        self.name, self._addresses = name, frozenset(addresses)

    async def addresses(self) -> AsyncIterator[frozenset[Address]]:
        yield self._addresses


@pytest.mark.asyncio
async def test_addresses_without_a_live_member_are_retried() -> None:
    live_peer, missing_peer, attempts = ("192.0.2.1", 1), ("192.0.2.2", 2), list[list[Address]]()
    known: set[Address] = {live_peer}
    tried_twice = asyncio.Event()

    def join(addresses: Iterable[Address]) -> None:
        attempts.append(list(addresses))
        if len(attempts) == 2:
            tried_twice.set()

    runner = DiscoveryRunner(
        [FakeSource("a", live_peer), FakeSource("b", missing_peer)],
        join=join,
        live_addresses=lambda: known,
        rng=random.Random(1),
        log=print,
    )
    task = asyncio.get_running_loop().create_task(runner.run())
    async with asyncio.timeout(WAIT_S):
        await tried_twice.wait()
    task.cancel()
    await asyncio.wait([task])
    assert attempts[:2] == [[missing_peer], [missing_peer]]
    assert runner.discovered == {"a": {live_peer}, "b": {missing_peer}}


def test_explain_not_joined_considers_only_join_sources() -> None:
    """A `--peer` host may start later, but `--join` names hosts that should already be running."""
    own_address, other = ("192.0.2.1", 1), ("192.0.2.2", 2)
    source, peer = FakeSource("--join dns:ring"), FakeSource("--peer db-1")
    runner = DiscoveryRunner(
        [peer, source], join=print, live_addresses=list, rng=random.Random(1), log=print
    )
    runner.discovered["--peer db-1"] = frozenset([other])
    assert runner.explain_not_joined([own_address]) == "--join dns:ring has not responded yet"
    runner.discovered["--join dns:ring"] = frozenset([own_address, other])
    assert runner.explain_not_joined([own_address]).endswith(": 192.0.2.2")
    # If the source lists only this host, there is no peer to wait for.
    runner.discovered["--join dns:ring"] = frozenset([own_address])
    assert runner.explain_not_joined([own_address]) == ""
    source.error_reporter = ErrorReporter(print, "", 1.0)
    source.error_reporter.update("no name server answers")
    assert runner.explain_not_joined([own_address]) == "--join dns:ring: no name server answers"


@pytest.mark.asyncio
async def test_join_attempts_are_limited_to_a_random_sample_of_addresses() -> None:
    """Each attempt uses a new sample, so every address is tried eventually."""
    many = frozenset((f"10.0.0.{number}", 9638) for number in range(200))
    attempts: list[list[Address]] = []
    runner = DiscoveryRunner(
        [FakeSource("a", *many)],
        join=lambda addresses: attempts.append(list(addresses)),
        live_addresses=list,
        rng=random.Random(1),
        log=print,
    )
    task = asyncio.get_running_loop().create_task(runner.run())
    async with asyncio.timeout(WAIT_S):
        while not attempts:  # noqa: ASYNC110  the first try comes in the next turn of the loop
            await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    assert len(attempts[0]) == len(set(attempts[0])) == RING_JOINS_MAX
    assert attempts[0] != sorted(attempts[0])


@pytest.mark.slow
@pytest.mark.asyncio
async def test_mdns_discovers_only_members_of_the_same_ring() -> None:
    """The test uses real multicast on loopback.

    The last source browses without advertising itself.
    """
    messages = list[str]()

    def make_source(ring: bytes, number: int) -> MdnsSource:
        return MdnsSource(
            ring,
            bytes([number]) * 16,
            ("127.0.0.1", 7000 + number),
            messages.append,
            interfaces=["127.0.0.1"],
        )

    browse_only = MdnsSource(
        b"ringring", bytes([4]) * 16, ("", 0), messages.append, interfaces=["127.0.0.1"]
    )
    sources = [
        make_source(b"ringring", 1),
        make_source(b"ringring", 2),
        make_source(b"another!", 3),
        browse_only,
    ]
    discovered: dict[int, frozenset[Address]] = {}

    async def watch(number: int) -> None:
        async for addresses in sources[number].addresses():
            discovered[number] = addresses
            if discovered.get(0) and discovered.get(1) and len(discovered.get(3, ())) == 2:
                all_discovered.set()

    all_discovered = asyncio.Event()
    tasks = [asyncio.get_running_loop().create_task(watch(number)) for number in range(4)]
    async with asyncio.timeout(WAIT_S):
        await all_discovered.wait()
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    assert not messages
    # The first two sources share a ring and find each other. The third finds nothing.
    assert discovered[0] == {("127.0.0.1", 7002)}
    assert discovered[1] == {("127.0.0.1", 7001)}
    assert not discovered.get(2)
