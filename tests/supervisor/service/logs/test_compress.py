"""Tests for compressing rotated logs, including crash recovery, full disks and symlinks.

A lower rotation number is older. `compress_directory` returns an error message, or "" on success.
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


def make_files(*names: str, written: float = NOW) -> list[File]:
    return [File(name, written) for name in names]


def test_only_rotated_logs_are_compressed_oldest_first() -> None:
    existing = make_files(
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
    assert plan_compression(existing, NOW) == CompressionPlan(
        to_compress=["run.log.9", "run.log.10"], to_remove=[]
    )


def test_crash_leftovers_are_deleted() -> None:
    """A crash can leave a partial archive, or an original whose archive is already complete."""
    assert plan_compression(
        make_files("run.log.7", "run.log.7.gz", "run.log.8", "run.log.8.gz.part"), NOW
    ) == CompressionPlan(to_compress=["run.log.8"], to_remove=["run.log.7", "run.log.8.gz.part"])


def test_hook_log_is_compressed_only_after_hook_can_no_longer_write_to_it() -> None:
    existing = make_files("init.log.1", written=NOW - HOOK_LOG_DELAY_S) + make_files(
        "init.log.2", written=NOW - HOOK_LOG_DELAY_S + 1
    )
    assert plan_compression(existing, NOW).to_compress == ["init.log.1"]


def test_compression_preserves_content_mtime_and_mode(tmp_path: Path) -> None:
    """Readers still see each line once and in order."""
    data = b"".join(b"%d\n" % number for number in range(200_000))
    source = tmp_path / "run.log.1"
    source.write_bytes(data)
    source.chmod(0o640)
    os.utime(source, (1000, 1000))
    (tmp_path / "run.log").write_bytes(b"last\n")
    assert compress_directory(tmp_path, cpu_share=1.0) == ""
    assert sorted(path.name for path in tmp_path.iterdir()) == ["run.log", "run.log.1.gz"]
    compressed = tmp_path / "run.log.1.gz"
    assert gzip.decompress(compressed.read_bytes()) == data
    assert (compressed.stat().st_mtime, stat.S_IMODE(compressed.stat().st_mode)) == (1000, 0o640)
    assert last_lines(tmp_path / "run.log", 3) == [b"199998\n", b"199999\n", b"last\n"]


def test_compression_is_skipped_when_disk_is_nearly_full(tmp_path: Path) -> None:
    """Compression briefly stores a log twice, which must not fill the disk.

    On a full disk, the supervisor could not stop any service.
    """
    with small_disk(tmp_path / "disk", "8m") as disk:
        (disk / "run.log.1").write_bytes(random.Random(1).randbytes(2 * MIB))
        (disk / "hog").write_bytes(bytes(5 * MIB))
        assert "No space left for logs" in compress_directory(disk, cpu_share=1.0)
        assert sorted(path.name for path in disk.iterdir()) == ["hog", "run.log.1"]
        (disk / "hog").unlink()
        assert compress_directory(disk, cpu_share=1.0) == ""
        assert [path.name for path in disk.iterdir()] == ["run.log.1.gz"]


def test_unreadable_directory_is_reported_without_raising(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A damaged disk or stale network mount under one service must not stop the supervisor."""
    (tmp_path / "logs").write_text("")
    assert "Not a directory" in compress_directory(tmp_path / "logs")
    monkeypatch.setattr(
        compress.os,
        "scandir",
        lambda _: (_ for _ in ()).throw(OSError(errno.EIO, "Input/output error")),
    )
    assert "Input/output error" in compress_directory(tmp_path)


@pytest.mark.asyncio
async def test_failure_to_start_thread_is_reported_and_loop_continues(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This happens at the process limit. The next scan retries."""
    messages: list[str] = []
    reported = asyncio.Event()

    def write(_kind: str, _subject: str, text: str, **_: object) -> None:
        messages.append(text)
        reported.set()

    def fail_to_start(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(compress, "SCAN_INTERVAL_S", 0.0)
    monkeypatch.setattr(threading.Thread, "start", fail_to_start)
    host: Any = SimpleNamespace(
        random_source=random.Random(1),
        services={"web": None},
        root=SimpleNamespace(service=lambda _: tmp_path),
        journal=SimpleNamespace(write=write),
    )
    task = asyncio.ensure_future(compress_periodically(host))
    async with asyncio.timeout(20):
        await reported.wait()
    assert not task.done()
    assert "cannot start a thread" in messages[0]
    task.cancel()


def test_follower_misses_no_lines_during_compression(tmp_path: Path) -> None:
    log = tmp_path / "run.log"
    log.write_bytes(b"one\n")
    follower = LogFollower(log, position=0, number=1)
    assert follower.read() == b"one\n"
    with log.open("ab") as out:
        out.write(b"two\n")
    rotate(str(log), max_bytes=1 << 20)
    log.write_bytes(b"three\n")
    rotate(str(log), max_bytes=1 << 20)
    log.write_bytes(b"four\n")
    compress_directory(tmp_path, cpu_share=1.0)
    assert b"".join(iter(follower.read, b"")) == b"two\nthree\nfour\n"
    follower.close()


def test_pruning_counts_compressed_size(tmp_path: Path) -> None:
    for number in range(1, 6):
        (tmp_path / f"run.log.{number}").write_bytes(b"x" * 100_000)
    compress_directory(tmp_path, cpu_share=1.0)
    prune(str(tmp_path / "run.log"), max_bytes=100_000)
    assert len(list(tmp_path.iterdir())) == 5
    prune(str(tmp_path / "run.log"), max_bytes=300)
    assert max(path.name for path in tmp_path.iterdir()) == "run.log.5.gz"
    assert len(list(tmp_path.iterdir())) < 5


def test_full_disk_is_reported_and_original_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "run.log.1").write_bytes(b"kept\n")

    def raise_disk_full(fd: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(compress.os, "fsync", raise_disk_full)
    assert f"cannot compress {tmp_path}/run.log.1: No space left" in compress_directory(
        tmp_path, cpu_share=1.0
    )
    assert [path.name for path in tmp_path.iterdir()] == ["run.log.1"]


def test_symlinks_are_not_followed_and_missing_files_are_ignored(tmp_path: Path) -> None:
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
