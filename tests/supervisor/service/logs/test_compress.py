"""Rotated logs are compressed: which, in which order, and what a crash, a full disk and a link
leave.
"""

from __future__ import annotations

import asyncio
import errno
import gzip
import os
import random
import stat
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from steadlib.limits import MIB
from supervisor.holder.log_rotation import prune, rotate
from supervisor.service.logs import compress
from supervisor.service.logs.compress import (
    HOOK_LOG_DELAY_S,
    CompressionPlan,
    File,
    compress_directory,
    compress_file,
    compress_periodically,
    plan_compression,
)
from supervisor.service.logs.reader import LogFollower, last_lines
from tests.support.disks import small_disk

NOW = 1e9


def files(*names: str, written: float = NOW) -> list[File]:
    return [File(name, written) for name in names]


def test_rotated_files_are_packed_the_oldest_first_and_nothing_else_is() -> None:
    there = files(
        "run.log",
        "run.log.10",
        "run.log.9",
        "run.log.fifo",
        "run.log.8.gz",
        "init.log",
        "run.log.x",
        "other.1",
        "failed.log",
    )
    assert plan_compression(there, NOW) == CompressionPlan(["run.log.9", "run.log.10"], [])


def test_what_a_crash_left_goes() -> None:
    """A half-made file, and a file whose packed one has its name already."""
    assert plan_compression(
        files("run.log.7", "run.log.7.gz", "run.log.8", "run.log.8.gz.part"), NOW
    ) == CompressionPlan(["run.log.8"], ["run.log.7", "run.log.8.gz.part"])


def test_a_hooks_log_waits_until_no_hook_can_write_to_it() -> None:
    there = files("init.log.1", written=NOW - HOOK_LOG_DELAY_S) + files(
        "init.log.2", written=NOW - HOOK_LOG_DELAY_S + 1
    )
    assert plan_compression(there, NOW).to_compress == ["init.log.1"]


def test_packed_is_what_it_was(tmp_path: Path) -> None:
    """Bytes, time and mode; readers see each line once, in order."""
    data = b"".join(b"%d\n" % number for number in range(200_000))
    source = tmp_path / "run.log.1"
    source.write_bytes(data)
    source.chmod(0o640)
    os.utime(source, (1000, 1000))
    (tmp_path / "run.log").write_bytes(b"last\n")
    assert compress_directory(tmp_path, cpu_share=1.0) == ""
    assert sorted(path.name for path in tmp_path.iterdir()) == ["run.log", "run.log.1.gz"]
    packed = tmp_path / "run.log.1.gz"
    assert gzip.decompress(packed.read_bytes()) == data
    assert (packed.stat().st_mtime, stat.S_IMODE(packed.stat().st_mode)) == (1000, 0o640)
    assert last_lines(tmp_path / "run.log", 3) == [b"199998\n", b"199999\n", b"last\n"]


def test_packing_leaves_room_for_others(tmp_path: Path) -> None:
    """For a moment a log is there twice; that must not be the moment in which no service can be
    stopped.
    """
    with small_disk(tmp_path / "disk", "8m") as disk:
        (disk / "run.log.1").write_bytes(random.Random(1).randbytes(2 * MIB))
        (disk / "hog").write_bytes(bytes(5 * MIB))
        assert "No space left for logs" in compress_directory(disk, cpu_share=1.0)
        assert sorted(path.name for path in disk.iterdir()) == ["hog", "run.log.1"]
        (disk / "hog").unlink()
        assert compress_directory(disk, cpu_share=1.0) == ""
        assert [path.name for path in disk.iterdir()] == ["run.log.1.gz"]


def test_a_directory_that_cannot_be_read_is_trouble_of_its_service_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A damaged disk, a stale network file system, a file in its place: said, and the supervisor
    goes on.
    """
    (tmp_path / "logs").write_text("")
    assert "Not a directory" in compress_directory(tmp_path / "logs")
    monkeypatch.setattr(
        compress.os,
        "scandir",
        lambda _: (_ for _ in ()).throw(OSError(errno.EIO, "Input/output error")),
    )
    assert "Input/output error" in compress_directory(tmp_path)


@pytest.mark.asyncio
async def test_no_thread_to_be_had_is_trouble_and_not_the_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """At the limit of processes; the next round tries again."""
    notes: list[str] = []
    enough = asyncio.Event()

    def write(_kind: str, _subject: str, text: str, **_: object) -> None:
        notes.append(text)
        enough.set()

    def refused(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(compress, "SCAN_INTERVAL_S", 0.0)
    monkeypatch.setattr(threading.Thread, "start", refused)
    host: Any = SimpleNamespace(
        random_source=random.Random(1),
        services={"web": None},
        root=SimpleNamespace(service=lambda _: tmp_path),
        journal=SimpleNamespace(write=write),
    )
    keeping = asyncio.ensure_future(compress_periodically(host))
    async with asyncio.timeout(20):
        await enough.wait()
    assert not keeping.done()
    assert "cannot start a thread" in notes[0]
    keeping.cancel()


def test_who_follows_loses_nothing(tmp_path: Path) -> None:
    log = tmp_path / "run.log"
    log.write_bytes(b"one\n")
    following = LogFollower(log, position=0, number=1)
    assert following.read() == b"one\n"
    with log.open("ab") as out:
        out.write(b"two\n")
    rotate(str(log), 1 << 20)
    log.write_bytes(b"three\n")
    rotate(str(log), 1 << 20)
    log.write_bytes(b"four\n")
    compress_directory(tmp_path, cpu_share=1.0)
    assert b"".join(iter(following.read, b"")) == b"two\nthree\nfour\n"
    following.close()


def test_packed_files_count_with_their_size_when_the_oldest_go(tmp_path: Path) -> None:
    for number in range(1, 6):
        (tmp_path / f"run.log.{number}").write_bytes(b"x" * 100_000)
    compress_directory(tmp_path, cpu_share=1.0)
    prune(str(tmp_path / "run.log"), 100_000)
    assert len(list(tmp_path.iterdir())) == 5
    prune(str(tmp_path / "run.log"), 300)
    assert max(path.name for path in tmp_path.iterdir()) == "run.log.5.gz"
    assert len(list(tmp_path.iterdir())) < 5


def test_a_full_disk_leaves_it_and_says_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "run.log.1").write_bytes(b"kept\n")

    def full(fd: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(compress.os, "fsync", full)
    assert f"cannot compress {tmp_path}/run.log.1: No space left" in compress_directory(
        tmp_path, cpu_share=1.0
    )
    assert [path.name for path in tmp_path.iterdir()] == ["run.log.1"]


def test_a_link_is_not_followed_and_what_has_gone_is_no_error(tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_text("s")
    logs = tmp_path / "logs"
    logs.mkdir()
    (logs / "run.log.1").symlink_to(secret)
    assert compress_directory(logs, cpu_share=1.0) == ""
    with pytest.raises(OSError, match="Too many levels"):
        compress_file(logs, "run.log.1")
    compress_file(logs, "run.log.2")
    assert compress_directory(tmp_path / "none") == ""
    assert [path.name for path in logs.iterdir()] == ["run.log.1"]
    assert secret.read_text() == "s"
