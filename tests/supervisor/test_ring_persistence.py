"""Tests for a ring member's stored state: saved peers, isolation warnings and disk failures.

A ring is a cluster of supervisors, and a document is a record that is replicated across it. The
members run inside the test process and communicate over loopback.
"""

from __future__ import annotations

import asyncio
import random
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.errors import StorageError
from steadlib.limits import RING_CONFIG_KEPT
from supervisor.gossip.keys.key_rotation import DOCUMENT_KEY
from supervisor.gossip.keys.keyring import Keyring
from supervisor.gossip.messages import (
    IdentityLost,
    MemberChanged,
    MemberHealth,
    Record,
    RecordAccepted,
    RecordVersion,
)
from supervisor.gossip.records.disk_store import RingStore
from supervisor.gossip.records.records import Records
from supervisor.model.cloud import Clouds
from supervisor.model.settings import RingSettings, Settings, format_listen_address
from supervisor.ring import member
from supervisor.ring.disk_queue import Backlog
from supervisor.ring.member import Ring
from tests.support.waiting import DEADLINE_S, until_async

KEY = b"k" * 32


class InProcessMember:
    """A ring member that records its log messages and shutdown requests."""

    def __init__(self, path: Path, tasks: asyncio.TaskGroup, *peers: str) -> None:
        self.messages: list[str] = []
        self.stop_reasons: list[str] = []
        ring_settings = RingSettings(
            name="prod",
            listen=("127.0.0.1", 0),
            listen_fixed=True,
            mdns=False,
            preset="local",
            peers=peers,
        )
        settings = Settings(root=Root(path), ring=ring_settings)
        self.store, keyring = RingStore(settings.ring_state_dir), Keyring("prod", KEY)
        self.ring = Ring(
            settings,
            keyring,
            self.store,
            self.store.load(),
            Records(keyring.ring_id),
            cache=KeyCache(path / "keys"),
            clouds=Clouds({}),
            tasks=tasks,
            say=lambda _, message: self.messages.append(message),
        )

    async def start(self) -> InProcessMember:
        await self.ring.start(on_change=lambda: None, end=self.stop_reasons.append, facts=dict)
        return self

    async def crash(self) -> None:
        """Stop without announcing a departure or saving state."""
        assert self.ring.driver is not None
        await self.ring.driver.close()

    @property
    def address(self) -> str:
        return format_listen_address(self.ring.address)

    @property
    def public_key(self) -> bytes:
        return self.ring.node.own_announcement.public_key

    @property
    def saved_peers(self) -> list[bytes]:
        """The public keys of the peers that this member would contact after a restart."""
        return [announcement.public_key for announcement in self.store.load().announcements]


class StopTasks(Exception):  # noqa: N818  This is not an error.
    """Raised at the end of a test to cancel its task group."""


@asynccontextmanager
async def task_group() -> AsyncIterator[asyncio.TaskGroup]:
    """Yield a task group whose tasks are cancelled on exit."""
    try:
        async with asyncio.TaskGroup() as tasks:
            yield tasks
            raise StopTasks
    except BaseExceptionGroup as errors:
        if not isinstance(errors.exceptions[0], StopTasks):
            raise errors.exceptions[0] from None


@pytest.fixture(autouse=True)
def _short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("CHECK_INTERVAL_S", "SAVE_MIN_INTERVAL_S", "RING_ISOLATION_WARNING_S"):
        monkeypatch.setattr(member, name, 0.02)


@pytest.mark.asyncio
async def test_saved_peers_survive_crash_and_restart_in_isolation(
    tmp_path: Path,
) -> None:
    """A host that restarts while its peers are down remembers them and warns that it is alone."""
    async with task_group() as tasks:
        a = await InProcessMember(tmp_path / "a", tasks).start()
        b = await InProcessMember(tmp_path / "b", tasks, a.address).start()
        await until_async(
            "both peers are saved",
            lambda: b.saved_peers == [a.public_key] and a.saved_peers == [b.public_key],
        )
        assert not b.ring.is_alone
        await a.crash()
        await b.crash()
        restarted = await InProcessMember(tmp_path / "b", tasks).start()
        assert restarted.ring.had_peers
        await until_async("the member is alone", lambda: restarted.ring.is_alone)
        assert (
            "or this host missed a ring key rotation; next: compare stead ring key list"
            in restarted.messages[-1]
        )
        assert restarted.saved_peers == [a.public_key]
        await restarted.ring.close()
        assert restarted.saved_peers == [a.public_key]


@pytest.mark.asyncio
async def test_departed_peer_is_forgotten_but_dead_peer_is_kept(
    tmp_path: Path,
) -> None:
    """A restart contacts dead peers if no others remain, since this host may have been cut off."""
    async with task_group() as tasks:
        a = await InProcessMember(tmp_path / "a", tasks).start()
        b = await InProcessMember(tmp_path / "b", tasks, a.address).start()
        await until_async("the peer is saved", lambda: b.saved_peers == [a.public_key])
        peer = b.ring.node.members.get(a.ring.identity.key.id)
        assert peer is not None
        await a.ring.close()
        await until_async("the peer is forgotten", lambda: b.saved_peers == [])
        assert peer.health is MemberHealth.DEPARTED
        # Mark the same peer as dead instead of departed.
        b.ring.node.members.set_health(peer, MemberHealth.DEAD, 0, 0.0)
        b.ring._on_effect(MemberChanged(peer.id, MemberHealth.DEAD, "a test says so"))
        await until_async("the peer is saved", lambda: b.saved_peers == [a.public_key])
        await b.ring.close()


@pytest.mark.asyncio
async def test_host_that_never_had_peers_gets_no_isolation_warning(tmp_path: Path) -> None:
    """The host does not count itself as a peer."""
    async with task_group() as tasks:
        a = InProcessMember(tmp_path / "a", tasks)
        checks_done = asyncio.Event()
        check_alone, remaining_checks = a.ring._check_alone, iter(range(20))

        def counting_check() -> None:
            check_alone()
            if next(remaining_checks, None) is None:
                checks_done.set()

        a.ring._check_alone = counting_check  # type: ignore[method-assign]
        await a.start()
        await checks_done.wait()
        assert (a.messages, a.ring.is_alone, a.saved_peers) == ([], False, [])
        await a.ring.close()


class SlowDisk:
    """A patch that blocks document writes until `may_write` is set."""

    def __init__(self, host: InProcessMember, monkeypatch: pytest.MonkeyPatch) -> None:
        self._real_write = host.store.write
        self.write_started, self.may_write = threading.Event(), threading.Event()
        monkeypatch.setattr(host.store, "write", self._write)

    def _write(self, record: Record) -> None:
        self.write_started.set()
        assert self.may_write.wait(DEADLINE_S)
        self._real_write(record)


@pytest.mark.asyncio
@pytest.mark.parametrize(
    "key",
    [
        "group/web.default/config",
        DOCUMENT_KEY,
        "group/web.default/lease",
        "group/web.default/file/a",
    ],
)
async def test_document_takes_effect_if_command_is_cancelled_during_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, key: str
) -> None:
    """Otherwise the next supervisor would load a revision that the ring never saw, and apply an
    abandoned change.
    """
    async with task_group() as tasks:
        a = await InProcessMember(tmp_path / "a", tasks).start()
        disk = SlowDisk(a, monkeypatch)
        command = asyncio.ensure_future(a.ring.put(key, b"new", expect=0))
        assert await asyncio.to_thread(disk.write_started.wait, DEADLINE_S)
        command.cancel()
        await asyncio.wait([command])
        assert a.ring.records.get(key) is None
        disk.may_write.set()
        await until_async(
            "the cancellation is logged",
            lambda: any("its command was cancelled" in message for message in a.messages),
        )
        assert [record.body for record in a.store.load().documents] == [b"new"]
        assert a.ring.records.get(key) == a.store.load().documents[0]
        await a.ring.close()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_departure_completes_even_if_command_is_cancelled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A host that has announced its departure must stop gossiping."""
    async with task_group() as tasks:
        a = await InProcessMember(tmp_path / "a", tasks).start()
        b = await InProcessMember(tmp_path / "b", tasks, a.address).start()
        await until_async(
            "both peers are saved",
            lambda: b.saved_peers == [a.public_key] and a.saved_peers == [b.public_key],
        )
        disk = SlowDisk(a, monkeypatch)
        command = asyncio.ensure_future(a.ring.depart())
        assert await asyncio.to_thread(disk.write_started.wait, DEADLINE_S)
        command.cancel()
        await asyncio.wait([command])
        disk.may_write.set()
        await until_async("the driver has stopped", lambda: a.ring.driver is None)
        await a.ring.rejoin()
        assert a.ring.driver is not None
        await a.ring.close()
        await b.ring.close()


def raise_disk_full(*_: object) -> None:
    raise StorageError("generation", "no space left on device")


@pytest.mark.asyncio
async def test_departed_host_can_write_documents_and_remove_members(tmp_path: Path) -> None:
    """The other hosts receive these changes when this host rejoins."""
    async with task_group() as tasks:
        a = await InProcessMember(tmp_path / "a", tasks).start()
        b = await InProcessMember(tmp_path / "b", tasks, a.address).start()
        await until_async(
            "both peers are saved",
            lambda: b.saved_peers == [a.public_key] and a.saved_peers == [b.public_key],
        )
        await a.ring.depart()
        await a.ring.put("group/web.default/config", b"x", expect=0)
        await a.ring.remove_member(b.ring.identity.key.id, "a test says so")
        await b.ring.close()


@pytest.mark.asyncio
async def test_rejoin_fails_cleanly_on_disk_error_and_can_be_retried(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The departure marker stays in place, and no sockets leak."""
    async with task_group() as tasks:
        a = await InProcessMember(tmp_path / "a", tasks).start()
        await a.ring.depart()
        with monkeypatch.context() as patch:
            patch.setattr(a.store, "allocate_identity", raise_disk_full)
            for _ in range(2):
                with pytest.raises(StorageError):
                    await a.ring.rejoin()
                assert a.ring.departure_reason
                assert a.ring._departed_path.exists()
        # The epoch stays 0 until the host has rejoined successfully.
        assert a.ring.membership_epoch == 0
        await a.ring.rejoin()
        assert not a.ring.departure_reason
        assert a.ring.driver is not None
        assert a.ring.membership_epoch == a.ring.identity.generation
        # The epoch is also stored for the next process.
        assert a.ring._read_rejoin_generation() == a.ring.membership_epoch
        await a.ring.close()


@pytest.mark.asyncio
async def test_duplicate_identity_is_retired_once_disk_is_writable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A full disk neither crashes the supervisor nor cancels the switch to a new identity."""
    async with task_group() as tasks:
        a = await InProcessMember(tmp_path / "a", tasks).start()
        with monkeypatch.context() as patch:
            patch.setattr(a.store, "retire_identity", raise_disk_full)
            a.ring._on_effect(IdentityLost("a test says so"))
            assert not a.stop_reasons
            assert "no space left" in a.ring.last_disk_error
        await until_async("the member has stopped", lambda: a.stop_reasons)
        await a.ring.close()


CONFIG_KEY = "group/a.default/config"


def make_record(revision, key=CONFIG_KEY):
    version = RecordVersion(revision, 0)
    return Record(key=key, version=version, author=bytes(32), body=b"x", signature=bytes(64))


@pytest.mark.asyncio
@pytest.mark.parametrize("seed", range(3))
async def test_write_backlog_keeps_only_retained_revisions_in_any_arrival_order(seed):
    backlog = Backlog()
    for revision in random.Random(seed).sample(range(1, 101), 100):
        backlog.put(make_record(revision))
    backlog.put(make_record(7, "group/b.default/config"))
    revisions = [(await backlog.get()).version.major for _ in range(len(backlog))]
    # The two documents take turns, newest revision first. 7 belongs to the second document.
    assert revisions == [100, 7, *range(99, 100 - RING_CONFIG_KEPT, -1)]


def list_stored_revisions(host):
    documents = host.store.load().documents
    return [record.version.major for record in documents if record.key == CONFIG_KEY]


@pytest.mark.asyncio
async def test_a_host_that_stops_right_after_joining_has_stored_the_history(tmp_path):
    async with task_group() as tasks:
        host = await InProcessMember(tmp_path, tasks).start()
        host.ring.driver.execute_effects([RecordAccepted(make_record(n)) for n in (4, 3, 2, 1)])
        await host.ring.close()
    await asyncio.get_running_loop().shutdown_default_executor()
    assert list_stored_revisions(host) == [1, 2, 3, 4]


@pytest.mark.asyncio
async def test_a_document_that_arrived_during_a_disk_failure_is_stored_afterwards(tmp_path):
    async with task_group() as tasks:
        host = await InProcessMember(tmp_path, tasks).start()
        obstacle = host.store.path / "documents"
        # A file in place of the directory makes writes fail.
        obstacle.touch()
        host.ring.driver.execute_effects([RecordAccepted(make_record(1))])
        await until_async("the write has failed", lambda: host.ring.last_disk_error)
        obstacle.unlink()
        await until_async("the document is stored", lambda: list_stored_revisions(host) == [1])
        await host.ring.close()


@pytest.mark.asyncio
async def test_a_stop_stores_the_record_whose_write_has_not_got_a_thread(tmp_path, monkeypatch):
    has_begun, to_thread = asyncio.Event(), asyncio.to_thread

    async def starve_first_write(work, *arguments):
        if arguments[-1:] == (record,) and not has_begun.is_set():
            has_begun.set()
            await asyncio.Future()
        return await to_thread(work, *arguments)

    record = make_record(1)
    async with task_group() as tasks:
        host = await InProcessMember(tmp_path, tasks).start()
        monkeypatch.setattr(asyncio, "to_thread", starve_first_write)
        host.ring.driver.execute_effects([RecordAccepted(record)])
        await has_begun.wait()
        await host.ring.close()
    assert list_stored_revisions(host) == [1]
