"""Tests that peer discovery survives invalid files, hanging DNS, failing sources and mDNS
floods.
"""

from __future__ import annotations

import asyncio
import errno
import os
import random
import socket
import threading
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from steadlib.errors import UsageError
from steadlib.http import resolver
from steadlib.limits import DISCOVERY_PEERS_MAX, RING_JOINS_MAX
from supervisor.gossip.discovery import names
from supervisor.gossip.discovery.follow import JOIN_REQUESTS_PER_S, DiscoveryRunner
from supervisor.gossip.discovery.mdns import SERVICE_TYPE, MdnsSource
from supervisor.gossip.discovery.names import CachingResolver
from supervisor.gossip.discovery.source import ErrorReporter, parse_peer, summarize_errors
from supervisor.gossip.discovery.watchfile import PeerFileSource, parse_lines
from supervisor.gossip.messages import Address
from tests.support.waiting import until_async

WAIT_S = 20.0
PEER_A, PEER_B = ("192.0.2.1", 9638), ("192.0.2.2", 9638)


# --- a watched file


@pytest.mark.parametrize("kind", ["directory", "pipe", "socket", "loop of links", "unreadable"])
def test_unusable_peer_file_does_not_leak_file_descriptors(tmp_path: Path, kind: str) -> None:
    """The file is polled every two seconds, so a leak would exhaust the limit within an hour."""
    path, messages = tmp_path / "peers", list[str]()
    match kind:
        case "directory":
            path.mkdir()
        case "pipe":
            os.mkfifo(path)
        case "socket":
            with socket.socket(socket.AF_UNIX) as unix_socket:
                unix_socket.bind(str(path))
        case "loop of links":
            path.symlink_to(path)
        case _:
            path.symlink_to("/proc/self/mem")
    source, before = PeerFileSource(path, messages.append), len(os.listdir("/proc/self/fd"))  # noqa: PTH208
    for _ in range(5):
        text, error = source._read()
        assert text == ""
        assert error
    assert len(os.listdir("/proc/self/fd")) == before  # noqa: PTH208


def test_peers_are_kept_when_the_file_becomes_unreadable(tmp_path: Path) -> None:
    """A wrong encoding or a missing mount must not remove the ring's peers.

    `_read` returns the text and an error message. A missing file counts as empty.
    """
    path, messages = tmp_path / "peers", list[str]()
    source = PeerFileSource(path, messages.append)
    assert source._read() == ("", "")
    # A UTF-8 byte order mark is accepted.
    path.write_bytes(b"\xef\xbb\xbfdb-1\r\n")
    assert parse_lines(source._read()[0]) == ([("db-1", 9638)], [])
    path.write_bytes("db-2\n".encode("utf-16"))
    text, error = source._read()
    assert text == "db-1\r\n"
    assert "UTF-16" in error
    path.unlink()
    path.symlink_to(tmp_path / "unmounted")
    assert source._read()[0] == text
    path.unlink()
    assert source._read() == ("", "")


@pytest.mark.parametrize("line", [", \n", "\x00\x01\xff\n", f"{'x' * 300}\n", f"a b{'x' * 500}\n"])
def test_many_invalid_lines_produce_one_short_error_summary(line: str) -> None:
    """The summary appears in the journal and in `ring status`. Valid peers are still used."""
    peers, errors = parse_lines("db-1\n" + line * 2 * DISCOVERY_PEERS_MAX)
    assert peers == [("db-1", 9638)]
    assert len(summarize_errors(errors)) < 1000
    assert len(errors) <= DISCOVERY_PEERS_MAX


def test_error_summary_lists_the_first_errors_and_counts_the_rest() -> None:
    assert summarize_errors([]) == ""
    assert summarize_errors(["a", "b"]) == "a; b"
    assert summarize_errors([f"{number}" for number in range(10)]) == "0; 1; 2; and 7 more"
    assert len(summarize_errors(["x" * 10_000])) < 300


def test_overlong_name_is_rejected_with_a_short_message() -> None:
    with pytest.raises(UsageError) as caught:
        parse_peer("x" * 1_000_000)
    assert len(str(caught.value)) < 300


# --- name servers


@pytest.fixture
def resolver_unblocked(monkeypatch: pytest.MonkeyPatch) -> Iterable[threading.Event]:
    """Make the system resolver block until the yielded event is set."""
    opened = threading.Event()

    def hang(host: str, *_: Any, **__: Any) -> list[Any]:
        opened.wait(WAIT_S)
        return [(socket.AF_INET, socket.SOCK_DGRAM, 17, "", (PEER_A[0], 0))]

    monkeypatch.setattr(resolver.socket, "getaddrinfo", hang)
    yield opened
    opened.set()


def count_pending_lookups() -> int:
    """Return the number of pending DNS lookups, each of which occupies a thread."""
    return len(resolver._pending_lookups)


@pytest.mark.asyncio
async def test_hanging_resolver_uses_one_thread_per_name_up_to_a_limit(
    resolver_unblocked: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Periodic lookups must not accumulate threads."""
    monkeypatch.setattr(names, "DISCOVERY_NAME_S", 0.01)
    caching_resolver = CachingResolver()
    for _ in range(5):
        assert await caching_resolver.resolve_all([("db", 1), ("db", 2)]) == (
            frozenset(),
            ["db: the DNS servers are not responding"] * 2,
        )
    assert count_pending_lookups() == 1
    many = [(f"db-{number}", 1) for number in range(resolver.MAX_THREADS * 3)]
    for _ in range(3):
        _, errors = await caching_resolver.resolve_all(many)
        assert len(errors) == len(many)
    assert count_pending_lookups() == resolver.MAX_THREADS
    resolver_unblocked.set()
    await until_async("the resolver threads have exited", lambda: not count_pending_lookups())
    monkeypatch.setattr(names, "DISCOVERY_NAME_S", WAIT_S)
    assert await caching_resolver.resolve_all([("db", 1)]) == ({(PEER_A[0], 1)}, [])


@pytest.mark.slow
@pytest.mark.asyncio
async def test_hanging_lookups_do_not_block_ip_addresses_or_the_next_round(
    resolver_unblocked: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each round has a time limit, so a corrected file is soon read again.

    Names that were skipped go first in the next round.
    """
    monkeypatch.setattr(names, "DISCOVERY_NAME_S", 0.02)
    monkeypatch.setattr(names, "DISCOVERY_ROUND_S", 0.05)
    monkeypatch.setattr(resolver, "MAX_THREADS", 10_000)
    caching_resolver = CachingResolver()
    peers = [*((f"db-{number}", 1) for number in range(DISCOVERY_PEERS_MAX)), PEER_A]
    addresses, errors = await caching_resolver.resolve_all(peers)
    assert addresses == {PEER_A}
    assert len(errors) == DISCOVERY_PEERS_MAX
    skipped_names = {error.partition(":")[0] for error in errors if "lookup skipped" in error}
    assert skipped_names
    resolver_unblocked.set()
    monkeypatch.setattr(names, "DISCOVERY_ROUND_S", WAIT_S)
    order: list[str] = []
    resolve = names.resolve

    async def recording_resolve(host: str, port: int) -> frozenset[Address]:
        order.append(host)
        return await resolve(host, port)

    monkeypatch.setattr(names, "resolve", recording_resolve)
    await caching_resolver.resolve_all(peers)
    assert set(order[: len(skipped_names)]) == skipped_names


@pytest.mark.asyncio
async def test_failure_to_start_a_lookup_thread_is_reported(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    caching_resolver = CachingResolver()
    for _ in range(2):
        assert await caching_resolver.resolve_all([("db", 1)]) == (
            frozenset(),
            ["db: cannot start a thread for the lookup"],
        )


# --- multiple sources


class QueueSource:
    """A discovery source that yields the addresses, or raises the exceptions, put in its queue."""

    error_reporter = ErrorReporter(print, "", 1.0)

    def __init__(self, name: str) -> None:
        self.name = name
        self.queue: asyncio.Queue[frozenset[Address] | Exception] = asyncio.Queue()

    async def addresses(self) -> AsyncIterator[frozenset[Address]]:
        while True:
            item = await self.queue.get()
            if isinstance(item, Exception):
                raise item
            yield item


@pytest.mark.asyncio
@pytest.mark.parametrize(
    "error",
    [
        ValueError("lies"),
        UnicodeDecodeError("utf-8", b"", 0, 1, "x"),
        OSError(errno.EMFILE, "no more"),
    ],
)
async def test_failing_source_is_logged_and_does_not_affect_other_sources(error: Exception) -> None:
    """An exception that a remote host can provoke in a library must not crash the supervisor."""
    attempts: asyncio.Queue[list[Address]] = asyncio.Queue()
    messages: list[str] = []
    broken, healthy = QueueSource("broken"), QueueSource("well")
    runner = DiscoveryRunner(
        [broken, healthy],
        join=lambda addresses: attempts.put_nowait(list(addresses)),
        live_addresses=list,
        rng=random.Random(1),
        log=messages.append,
        retry_s=0.01,
    )
    task = asyncio.get_running_loop().create_task(runner.run())
    async with asyncio.timeout(WAIT_S):
        broken.queue.put_nowait(frozenset({PEER_A}))
        assert await attempts.get() == [PEER_A]
        broken.queue.put_nowait(error)
        broken.queue.put_nowait(error)
        await until_async("the source has restarted", broken.queue.empty)
        assert runner.get_error(broken)
        assert not runner.get_error(healthy)
        healthy.queue.put_nowait(frozenset({PEER_B}))
        while PEER_B not in await attempts.get():
            pass
        broken.queue.put_nowait(frozenset({PEER_A}))
        await until_async("the error is cleared", lambda: not runner.get_error(broken))
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    # The repeated error is logged once, and so is the recovery.
    assert len(messages) == 2
    assert messages[0].startswith(f"broken: {type(error).__name__}")


@pytest.mark.asyncio
async def test_join_attempts_are_rate_limited_for_a_rapidly_changing_source() -> None:
    """An attacker can advertise third-party addresses, so traffic to them must be bounded."""
    attempts: list[Address] = []
    source, loop = QueueSource("liar"), asyncio.get_running_loop()
    runner = DiscoveryRunner(
        [source], join=attempts.extend, live_addresses=list, rng=random.Random(1), log=print
    )
    task, started_at = loop.create_task(runner.run()), loop.time()
    for iteration in range(300):
        source.queue.put_nowait(
            frozenset(
                (f"10.{iteration // 256}.{iteration % 256}.{number}", 9) for number in range(64)
            )
        )
        # Yield to the event loop until the source has consumed the update.
        while not source.queue.empty():  # noqa: ASYNC110
            await asyncio.sleep(0)
    for _ in range(3):
        await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    assert 0 < len(attempts) <= RING_JOINS_MAX + JOIN_REQUESTS_PER_S * (loop.time() - started_at)


# --- mDNS


def make_mdns_source() -> MdnsSource:
    return MdnsSource(b"ringring", bytes(16), PEER_A, print, interfaces=["127.0.0.1"])


class FakeZeroconf:
    """A fake zeroconf client that derives ring and address from a `RING-NUMBER` service name."""

    async def async_get_service_info(self, _: str, name: str, **__: Any) -> Any:
        ring, _, number = name.partition(".")[0].partition("-")
        properties = {"ring": ring.encode().hex(), "member": number or bytes(16).hex()}
        return SimpleNamespace(
            decoded_properties=properties,
            port=9638,
            parsed_addresses=lambda: [f"10.0.{int(number) // 256}.{int(number) % 256}"],
        )


@pytest.mark.asyncio
@pytest.mark.parametrize("ring", ["another!", "ringring"])
async def test_flood_of_mdns_entries_does_not_crowd_out_a_new_peer(ring: str) -> None:
    """The fake entries may claim to belong to this ring or to another one."""
    source = make_mdns_source()
    for start in range(0, 3 * DISCOVERY_PEERS_MAX, 500):
        for number in range(start, start + 500):
            source._on_change(
                name=f"{ring}-{number}.{SERVICE_TYPE}", state_change=SimpleNamespace(name="Added")
            )
        await source._resolve_pending(FakeZeroconf())  # type: ignore[arg-type]
    assert len(source._discovered) <= DISCOVERY_PEERS_MAX
    source._on_change(
        name=f"ringring-65000.{SERVICE_TYPE}", state_change=SimpleNamespace(name="Added")
    )
    await source._resolve_pending(FakeZeroconf())  # type: ignore[arg-type]
    # FakeZeroconf derives this address from 65000 = 253 * 256 + 232.
    assert ("10.0.253.232", 9638) in frozenset().union(*source._discovered.values())
