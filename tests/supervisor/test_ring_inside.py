"""Two hosts of one ring in one process, on loopback: what is kept of the company that there was,
and who is told that there is none.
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


class Inside:
    """One host, and what it has said."""

    def __init__(self, path: Path, tasks: asyncio.TaskGroup, *peers: str) -> None:
        self.said: list[str] = []
        self.ended: list[str] = []
        where = RingSettings(
            name="prod",
            listen=("127.0.0.1", 0),
            listen_fixed=True,
            mdns=False,
            preset="local",
            peers=peers,
        )
        settings = Settings(root=Root(path), ring=where)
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
            say=lambda _, because: self.said.append(because),
        )

    async def start(self) -> Inside:
        await self.ring.start(on_change=lambda: None, end=self.ended.append, facts=dict)
        return self

    async def crash(self) -> None:
        """No goodbye, and nothing more is written."""
        assert self.ring.driver is not None
        await self.ring.driver.close()

    @property
    def address(self) -> str:
        return format_listen_address(self.ring.address)

    @property
    def public(self) -> bytes:
        return self.ring.node.own_announcement.public_key

    @property
    def saved(self) -> list[bytes]:
        """Whom a restart would greet."""
        return [each.public_key for each in self.store.load().announcements]


class Over(Exception):  # noqa: N818  no error: ends the tasks
    """The test is done."""


@asynccontextmanager
async def group() -> AsyncIterator[asyncio.TaskGroup]:
    try:
        async with asyncio.TaskGroup() as tasks:
            yield tasks
            raise Over
    except BaseExceptionGroup as found:
        if not isinstance(found.exceptions[0], Over):
            raise found.exceptions[0] from None


@pytest.fixture(autouse=True)
def _looks_often(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("CHECK_INTERVAL_S", "SAVE_MIN_INTERVAL_S", "RING_ISOLATION_WARNING_S"):
        monkeypatch.setattr(member, name, 0.02)


@pytest.mark.asyncio
async def test_who_was_met_is_on_disk_soon_and_outlives_a_crash_and_a_start_without_them(
    tmp_path: Path,
) -> None:
    """A host that comes up while nobody answers still knows that somebody was there, whom to ask,
    and that this may be said.
    """
    async with group() as tasks:
        a = await Inside(tmp_path / "a", tasks).start()
        b = await Inside(tmp_path / "b", tasks, a.address).start()
        await until_async(
            "both peers are saved", lambda: b.saved == [a.public] and a.saved == [b.public]
        )
        assert not b.ring.is_alone
        await a.crash()
        await b.crash()
        again = await Inside(tmp_path / "b", tasks).start()
        assert again.ring.had_peers
        await until_async("the member is alone", lambda: again.ring.is_alone)
        assert (
            "or this host missed a ring key rotation; next: compare stead ring key list"
            in again.said[-1]
        )
        assert again.saved == [a.public]
        await again.ring.close()
        assert again.saved == [a.public]


@pytest.mark.asyncio
async def test_who_said_goodbye_is_not_waited_for_and_who_is_dead_is_still_asked(
    tmp_path: Path,
) -> None:
    """The dead are greeted by a restart when nobody else is left: the one that was cut off may have
    been this host.
    """
    async with group() as tasks:
        a = await Inside(tmp_path / "a", tasks).start()
        b = await Inside(tmp_path / "b", tasks, a.address).start()
        await until_async("the peer is saved", lambda: b.saved == [a.public])
        held = b.ring.node.members.get(a.ring.identity.key.id)
        assert held is not None
        await a.ring.close()
        await until_async("the peer is forgotten", lambda: b.saved == [])
        assert held.health is MemberHealth.DEPARTED
        b.ring.node.members.set_health(held, MemberHealth.DEAD, 0, 0.0)
        b.ring._on_effect(MemberChanged(held.id, MemberHealth.DEAD, "a test says so"))
        await until_async("the peer is saved", lambda: b.saved == [a.public])
        await b.ring.close()


@pytest.mark.asyncio
async def test_a_host_that_was_always_alone_is_not_told_so(tmp_path: Path) -> None:
    """Its own address among its peers is no company."""
    async with group() as tasks:
        a = Inside(tmp_path / "a", tasks)
        looked = asyncio.Event()
        real, times = a.ring._check_alone, iter(range(20))

        def look() -> None:
            real()
            if next(times, None) is None:
                looked.set()

        a.ring._check_alone = look  # type: ignore[method-assign]
        await a.start()
        await looked.wait()
        assert (a.said, a.ring.is_alone, a.saved) == ([], False, [])
        await a.ring.close()


class SlowDisk:
    """Writes a document when it is told to."""

    def __init__(self, host: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
        self._real = host.store.write
        self.asked, self.may_write = threading.Event(), threading.Event()
        monkeypatch.setattr(host.store, "write", self._write)

    def _write(self, record: Record) -> None:
        self.asked.set()
        assert self.may_write.wait(DEADLINE_S)
        self._real(record)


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
async def test_a_document_whose_command_is_cancelled_on_a_slow_disk_is_in_force_when_it_is_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, key: str
) -> None:
    """Else the next supervisor finds a revision on disk that the ring never had, and brings a
    change that was given up.
    """
    async with group() as tasks:
        a = await Inside(tmp_path / "a", tasks).start()
        disk = SlowDisk(a, monkeypatch)
        command = asyncio.ensure_future(a.ring.put(key, b"new", expect=0))
        assert await asyncio.to_thread(disk.asked.wait, DEADLINE_S)
        command.cancel()
        await asyncio.wait([command])
        assert a.ring.records.get(key) is None
        disk.may_write.set()
        await until_async(
            "the cancellation is logged",
            lambda: any("its command was cancelled" in said for said in a.said),
        )
        assert [record.body for record in a.store.load().documents] == [b"new"]
        assert a.ring.records.get(key) == a.store.load().documents[0]
        await a.ring.close()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_departure_whose_command_is_cancelled_is_completed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A host that says that it has left must not go on speaking."""
    async with group() as tasks:
        a = await Inside(tmp_path / "a", tasks).start()
        b = await Inside(tmp_path / "b", tasks, a.address).start()
        await until_async(
            "both peers are saved", lambda: b.saved == [a.public] and a.saved == [b.public]
        )
        disk = SlowDisk(a, monkeypatch)
        command = asyncio.ensure_future(a.ring.depart())
        assert await asyncio.to_thread(disk.asked.wait, DEADLINE_S)
        command.cancel()
        await asyncio.wait([command])
        disk.may_write.set()
        await until_async("the driver has stopped", lambda: a.ring.driver is None)
        await a.ring.rejoin()
        assert a.ring.driver is not None
        await a.ring.close()
        await b.ring.close()


def refuse(*_: object) -> None:
    raise StorageError("generation", "no space left on device")


@pytest.mark.asyncio
async def test_who_has_left_can_still_propose_and_dismiss(tmp_path: Path) -> None:
    """Nobody is told yet: the others learn it when this host is back."""
    async with group() as tasks:
        a = await Inside(tmp_path / "a", tasks).start()
        b = await Inside(tmp_path / "b", tasks, a.address).start()
        await until_async(
            "both peers are saved", lambda: b.saved == [a.public] and a.saved == [b.public]
        )
        await a.ring.depart()
        await a.ring.put("group/web.default/config", b"x", expect=0)
        await a.ring.remove_member(b.ring.identity.key.id, "a test says so")
        await b.ring.close()


@pytest.mark.asyncio
async def test_a_disk_that_refuses_leaves_a_host_outside_until_it_is_asked_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the marker in place, and without sockets that nobody closes."""
    async with group() as tasks:
        a = await Inside(tmp_path / "a", tasks).start()
        await a.ring.depart()
        with monkeypatch.context() as broken:
            broken.setattr(a.store, "allocate_identity", refuse)
            for _ in range(2):
                with pytest.raises(StorageError):
                    await a.ring.rejoin()
                assert a.ring.departure_reason
                assert a.ring._departed_path.exists()
        assert a.ring.membership_epoch == 0
        await a.ring.rejoin()
        assert not a.ring.departure_reason
        assert a.ring.driver is not None
        assert a.ring.membership_epoch == a.ring.identity.generation
        # on disk, for the next process
        assert a.ring._read_rejoin_generation() == a.ring.membership_epoch
        await a.ring.close()


@pytest.mark.asyncio
async def test_an_identity_that_is_another_s_is_given_up_when_the_disk_takes_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A full disk is no end of the supervisor, and not of the wish to be a new member either."""
    async with group() as tasks:
        a = await Inside(tmp_path / "a", tasks).start()
        with monkeypatch.context() as broken:
            broken.setattr(a.store, "retire_identity", refuse)
            a.ring._on_effect(IdentityLost("a test says so"))
            assert not a.ended
            assert "no space left" in a.ring.last_disk_error
        await until_async("the member has stopped", lambda: a.ended)
        await a.ring.close()


CONFIG_KEY = "group/a.default/config"


def make_record(revision, key=CONFIG_KEY):
    version = RecordVersion(revision, 0)
    return Record(key=key, version=version, author=bytes(32), body=b"x", signature=bytes(64))


@pytest.mark.asyncio
@pytest.mark.parametrize("seed", range(3))
async def test_a_slow_disk_gets_exactly_the_retained_revisions_in_any_order_of_arrival(seed):
    backlog = Backlog()
    for revision in random.Random(seed).sample(range(1, 101), 100):
        backlog.put(make_record(revision))
    backlog.put(make_record(7, "group/b.default/config"))
    revisions = [(await backlog.get()).version.major for _ in range(len(backlog))]
    assert revisions == [100, 7, *range(99, 100 - RING_CONFIG_KEPT, -1)]


def list_stored_revisions(host):
    documents = host.store.load().documents
    return [record.version.major for record in documents if record.key == CONFIG_KEY]


@pytest.mark.asyncio
async def test_a_host_that_stops_right_after_joining_has_stored_the_history(tmp_path):
    async with group() as tasks:
        host = await Inside(tmp_path, tasks).start()
        host.ring.driver.execute_effects([RecordAccepted(make_record(n)) for n in (4, 3, 2, 1)])
        await host.ring.close()
    await asyncio.get_running_loop().shutdown_default_executor()
    assert list_stored_revisions(host) == [1, 2, 3, 4]


@pytest.mark.asyncio
async def test_a_document_that_arrived_during_a_disk_failure_is_stored_afterwards(tmp_path):
    async with group() as tasks:
        host = await Inside(tmp_path, tasks).start()
        obstacle = host.store.path / "documents"
        obstacle.touch()
        host.ring.driver.execute_effects([RecordAccepted(make_record(1))])
        await until_async("the write has failed", lambda: host.ring.last_disk_error)
        obstacle.unlink()
        await until_async("the document is stored", lambda: list_stored_revisions(host) == [1])
        await host.ring.close()
