"""Tests for copying service output from a pipe to its log: timestamps, rotation, rate limits and
disk errors.

This code runs in the holder, the parent process of all services. `LogPipe.drain()` copies the
pending output and returns True while the service exceeds its rate limit.
"""

from __future__ import annotations

import os
import re
import resource
import select
import stat
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.limits import HOLDER_SERVICES_MAX, KIB, LOG_PIPE_SIZE, MIB
from supervisor.holder import log_rotation, log_writer
from supervisor.holder.log_writer import (
    LogPipe,
    LogRateLimit,
    format_timestamp,
    make_pipe,
    prefix_lines,
)
from tests.support.disks import small_disk

STAMPED = re.compile(rb"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z (.*)\n")


class FakeService:
    """A fake service that writes to a log pipe."""

    def __init__(self, log: Path) -> None:
        self.log = log
        self.pipe = make_pipe(str(log), uid=None, gid=None)
        self.fd = os.open(self.pipe, os.O_RDWR)

    def write(self, data: bytes) -> None:
        os.write(self.fd, data)

    def read_log(self) -> list[bytes]:
        lines = self.log.read_bytes().splitlines(keepends=True)
        return [match[1] if (match := STAMPED.fullmatch(line)) else line for line in lines]


@pytest.fixture
def service(tmp_path: Path) -> Iterator[FakeService]:
    fake = FakeService(tmp_path / "log" / "web.log")
    yield fake
    os.close(fake.fd)


@pytest.fixture
def pipe(service: FakeService) -> Iterator[LogPipe]:
    log_pipe = LogPipe(str(service.log))
    yield log_pipe
    log_pipe.close()


@given(
    st.binary(max_size=60).map(lambda data: data.replace(b"<", b"")),
    st.lists(st.integers(0, 60), max_size=5),
    st.integers(1, 9),
)
def test_output_is_independent_of_chunk_boundaries(
    data: bytes, cuts: list[int], width: int
) -> None:
    """Only prefixes and line breaks are added, and no line exceeds the width."""
    column, out, at = 0, b"", 0
    for cut in [*sorted(cuts), len(data)]:
        text, column = prefix_lines(data[at : max(at, cut)], column, b"<", width=width)
        out += text
        at = max(at, cut)
    lines = out.replace(b"<", b"").split(b"\n")
    assert all(len(line) <= width for line in lines)
    assert out.replace(b"<", b"").replace(b"\n", b"") == data.replace(b"\n", b"")
    assert out == prefix_lines(data, 0, b"<", width=width)[0]
    assert all(line.startswith(b"<") for line in out.splitlines() if b"\r" not in out)


@pytest.mark.parametrize(
    ("data", "column", "expected", "after"),
    [
        (b"", 0, b"", 0),
        (b"a\nb", 0, b"<a\n<b", 1),
        (b"c\n", 1, b"c\n", 0),
        (b"\n\n", 0, b"<\n<\n", 0),
        (b"50%\r60%\n", 0, b"<50%\r60%\n", 0),
        (b"abcdefghij", 0, b"<abcdefgh\n<ij", 2),
        (b"abcdefgh\n", 0, b"<abcdefgh\n", 0),
        (b"xyz\n", 7, b"x\n<yz\n", 0),
    ],
)
def test_prefix_is_added_only_at_line_starts(
    data: bytes, column: int, expected: bytes, after: int
) -> None:
    """Lines wrap at the given width. A carriage return does not start a line.

    The prefix is "<". `column` and `after` are the line's length before and after the data.
    """
    assert prefix_lines(data, column, b"<", width=8) == (expected, after)


def test_timestamp_is_utc_with_milliseconds() -> None:
    assert format_timestamp(1_700_000_000.0625) == b"2023-11-14T22:13:20.062Z "


def test_partial_line_is_logged_immediately(service: FakeService, pipe: LogPipe) -> None:
    """A prompt without a newline must appear in the log."""
    service.write(b"one\ntwo")
    pipe.drain()
    assert service.log.read_bytes().endswith(b"two")
    service.write(b"\nthree\n")
    pipe.drain()
    assert service.read_log() == [b"one", b"two", b"three"]


def test_new_holder_reads_output_left_in_the_pipe(service: FakeService) -> None:
    """The service's descriptor keeps the pipe open, and a partial line continues after the
    restart.
    """
    first = LogPipe(str(service.log))
    service.write(b"be")
    first.drain()
    first.close()
    service.write(b"gun\nlater\n")
    second = LogPipe(str(service.log))
    second.drain()
    second.close()
    assert service.read_log() == [b"begun", b"later"]


@pytest.mark.parametrize("soft_limit_pages", [16_384, 49_152, 4096, 1024])
def test_total_pipe_size_stays_below_the_per_user_limit(soft_limit_pages: int) -> None:
    """Above the limit, all new pipes of the user are tiny.

    The first services still get full-size pipes.
    """
    sizes: list[int] = []
    for _ in range(HOLDER_SERVICES_MAX):
        sizes.append(log_writer.pipe_size(sum(sizes), soft_limit_pages * log_writer.PAGE_SIZE))
    assert sum(sizes) <= soft_limit_pages * log_writer.PAGE_SIZE * 3 // 4
    assert sizes == sorted(sizes, reverse=True)
    assert all(size >= log_writer.PAGE_SIZE and size & (size - 1) == 0 for size in sizes), (
        "the kernel would round up a size that is not a power of two"
    )
    if soft_limit_pages >= 16_384:  # The kernel's default limit.
        assert sizes[:16] == [MIB] * 16
        assert sizes[-1] == 64 * KIB
    assert log_writer.pipe_size(used_bytes=10**12, limit_bytes=None) == MIB


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may become somebody else")
def test_unprivileged_holder_leaves_quota_for_other_pipes(tmp_path: Path) -> None:
    """Even with the maximum number of services, the user's other pipes get the default size."""
    program = f"""
import fcntl, os, sys
from supervisor.holder.log_writer import LogPipe, allowed_in_pipes, make_pipe, pipe_size
os.setgroups([]); os.setgid(54321); os.setuid(54321)
allowed, logs = allowed_in_pipes(), []
for number in range({HOLDER_SERVICES_MAX}):
    log = f"{{sys.argv[1]}}/{{number}}.log"
    make_pipe(log, None, None)
    logs.append(LogPipe(log, size=pipe_size(sum(log.capacity for log in logs), allowed)))
print(allowed, min(log.capacity for log in logs), fcntl.fcntl(os.pipe()[0], fcntl.F_GETPIPE_SZ))
"""
    with tempfile.TemporaryDirectory(dir="/run") as directory:
        os.chown(directory, 54321, 54321)
        result = subprocess.run(
            [sys.executable, "-c", program, directory], capture_output=True, text=True, check=False
        )
    pages = int(Path("/proc/sys/fs/pipe-user-pages-soft").read_text())
    assert result.stdout.split() == [
        str(pages * log_writer.PAGE_SIZE),
        str(64 * KIB),
        str(64 * KIB),
    ], result.stderr


def test_single_drain_reads_a_bounded_amount(service: FakeService, pipe: LogPipe) -> None:
    """A service that floods its log must not starve other services."""
    service.write(b"x" * 60_000)
    service.write(b"y\n" * 30_000)
    pipe.drain(limit=1)
    # One read takes 65,536 bytes: the "x" run, wrapped at 16,384 bytes, and then two-byte lines.
    assert len(service.read_log()) < 60_000 / 16_384 + 1 + (65_536 - 60_000) / 2 + 1
    for _ in range(10):
        pipe.drain(limit=1)
    # The first "y" ends the line of "x".
    assert service.read_log().count(b"y") == 29_999


def rotated_files(log: Path) -> list[Path]:
    return [Path(path) for _, path in log_rotation.list_rotated_files(str(log))]


def test_logs_rotate_by_size_and_oldest_files_are_deleted(service: FakeService) -> None:
    """The total size stays within the limit, and no line is lost at a rotation."""
    # `keep` limits the total size of all log files, in bytes.
    pipe = LogPipe(str(service.log), keep=400)
    for number in range(30):
        service.write(b"line %d %s\n" % (number, b"." * 40))
        pipe.drain()
    pipe.close()
    files = [*rotated_files(service.log), service.log]
    # Each file holds one line. The first 25 files were deleted, and none was renumbered.
    assert files[0].name == "web.log.26"
    assert sum(path.stat().st_size for path in files) <= 400
    line_numbers = [
        int(line.split()[2]) for path in files for line in path.read_bytes().splitlines()
    ]
    assert line_numbers == list(range(25, 30))


def test_log_rotates_when_the_date_changes(service: FakeService, pipe: LogPipe) -> None:
    service.log.write_bytes(b"2001-01-01T00:00:00.000Z old\n")
    service.write(b"new\n")
    pipe.drain()
    (before,) = rotated_files(service.log)
    assert before.read_bytes().endswith(b" old\n")
    assert service.read_log() == [b"new"]
    service.write(b"same day\n")
    pipe.drain()
    assert (rotated_files(service.log), service.read_log()) == ([before], [b"new", b"same day"])


def test_output_above_the_rate_limit_is_dropped_and_reported(
    service: FakeService, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A flood neither fills the disk nor blocks the service, and the log marks the gap."""
    now = 0.0
    monkeypatch.setattr("supervisor.holder.log_writer.LOG_BURST", 0)
    monkeypatch.setattr(log_writer.time, "monotonic", lambda: now)
    pipe = LogPipe(str(service.log), rate=70_000)
    pipe._rate_limit = LogRateLimit(70_000, now, burst=0)
    assert not pipe.drain()
    # Write 70,050 bytes. The first read of 64 KiB is within the limit, but the rest is not.
    service.write(b"a" * 49 + b"\n")
    service.write((b"b" * 99 + b"\n") * 700)
    assert not pipe.drain(limit=1)
    assert pipe.drain()
    now = 0.5
    service.write(b"c\n")
    assert pipe.drain()  # Throttling lasts until a full second's budget has accumulated.
    now = 1.0
    service.write(b"d\n")
    assert not pipe.drain()
    pipe.close()
    logged = service.read_log()
    (notice_index,) = [
        at
        for at, line in enumerate(logged)
        if line.startswith(b"stead: log rate limit of 70000 bytes per second exceeded")
    ]
    kept = sum(line.count(b"b") for line in logged[:notice_index])
    assert logged[notice_index + 1].startswith(b"stead: ")
    assert logged[notice_index + 1].endswith(b"dropped: rate limit exceeded")
    dropped_bytes = int(logged[notice_index + 1].split(b"(")[1].split()[0])
    assert kept + dropped_bytes > 65_000  # Roughly the whole flood is accounted for.
    assert logged[notice_index + 2 :] == [b"d"]


@pytest.mark.parametrize("length", [1, 2, 25, 100])
def test_timestamps_at_most_double_what_a_flood_writes(
    service: FakeService, monkeypatch: pytest.MonkeyPatch, length: int
) -> None:
    monkeypatch.setattr(log_writer.time, "monotonic", lambda: 0.0)
    pipe = LogPipe(str(service.log))
    pipe._rate_limit = LogRateLimit(rate=100_000, now=0.0, burst=0)
    while not pipe.drain():
        service.write(b"\n".rjust(length, b"y") * (1000 // length))
    pipe.close()
    lines = service.log.read_bytes().splitlines(keepends=True)
    written = sum(len(line) for line in lines if b" stead: " not in line)
    assert 100_000 <= written <= 200_000


@pytest.mark.parametrize("length", [1, 2, 100])
def test_short_lines_do_not_lengthen_the_gap_after_a_flood(
    service: FakeService, monkeypatch: pytest.MonkeyPatch, length: int
) -> None:
    now = 0.0
    monkeypatch.setattr(log_writer.time, "monotonic", lambda: now)
    pipe = LogPipe(str(service.log))
    pipe._rate_limit = LogRateLimit(16 * KIB, now, burst=0)
    for _ in range(2):  # The first read starts a gap, and the second ends it.
        service.write(b"\n".rjust(length, b"y") * (64 * KIB // length))
        pipe.drain()
        now += 1
    now += 4  # The time in which this rate allows 64 KiB.
    service.write(b"crash report\n")
    pipe.drain()
    pipe.close()
    assert service.read_log()[-1] == b"crash report"


def test_dropped_output_is_reported_on_close(service: FakeService) -> None:
    """If a service floods its log and exits, the log must show that its final output is missing."""
    pipe = LogPipe(str(service.log), rate=1)
    pipe._rate_limit = LogRateLimit(rate=1, now=0.0, burst=0)
    pipe._rate_limit.is_throttled = True
    # Throttling lasts until the bucket holds `rate` bytes, which now never happens.
    pipe._rate_limit.rate = 1 << 40
    service.write(b"lost\n")
    assert pipe.drain()
    pipe.close()
    assert service.read_log()[-1] == b"stead: 1 lines (5 bytes) dropped: rate limit exceeded"


def test_failed_writes_are_reported_after_recovery(service: FakeService, pipe: LogPipe) -> None:
    """A write error neither blocks the service nor crashes the holder."""
    service.log.parent.rename(service.log.parent.with_name("away"))
    service.write(b"lost\nlost\n")
    pipe.drain()
    service.write(b"lost\n")
    pipe.drain()
    service.log.parent.with_name("away").rename(service.log.parent)
    service.write(b"kept\n")
    pipe.drain()
    assert service.read_log() == [
        b"stead: 3 lines (15 bytes) dropped: No such file or directory",
        b"kept",
    ]


def test_log_leaves_free_space_on_a_small_disk(tmp_path: Path) -> None:
    """Otherwise, one noisy service would prevent others from being stopped, loaded or
    configured.
    """
    with small_disk(tmp_path / "disk", "8m") as disk:
        service = FakeService(disk / "web.log")
        pipe = LogPipe(str(service.log), keep=40 * MIB)
        (disk / "hog").write_bytes(bytes(MIB))
        for _ in range(10 * MIB // 60_000):
            service.write(b"x" * 999 + b"\n" + b"y" * 58_999 + b"\n")
            pipe.drain(LOG_PIPE_SIZE)
        free = os.statvfs(disk)
        # The log stops growing when about a sixteenth of the disk is left.
        assert 8 * MIB // 17 < free.f_bavail * free.f_frsize < 8 * MIB // 8
        (disk / "others").write_bytes(bytes(400 * KIB))
        assert not any(line.startswith(b"stead:") for line in service.read_log())
        # Once there is space again, logging resumes with a notice.
        (disk / "hog").unlink()
        service.write(b"kept\n")
        pipe.drain()
        *_, note, kept = service.read_log()
        assert re.fullmatch(
            rb"stead: \d+ lines \(\d+ bytes\) dropped: No space left for logs: "
            rb"the remaining disk space .*",
            note,
        )
        assert kept == b"kept"
        pipe.close()
        os.close(service.fd)


def test_partial_write_does_not_corrupt_the_next_line(service: FakeService, pipe: LogPipe) -> None:
    """The notice about dropped output starts on a new line."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    # Thirty bytes hold the 25-byte timestamp and "abcde".
    resource.setrlimit(resource.RLIMIT_FSIZE, (30, before[1]))
    try:
        service.write(b"abcdefghijk\n")
        pipe.drain()
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    service.write(b"kept\n")
    pipe.drain()
    cut, note, kept = service.read_log()
    assert (cut, note, kept) == (
        b"abcde",
        b"stead: 1 lines (12 bytes) dropped: File too large",
        b"kept",
    )


@pytest.mark.parametrize(
    "clean_up",
    [Path.unlink, lambda log: log.rename(log.with_name("old"))],
    ids=["deleted", "moved"],
)
def test_deleted_or_moved_log_is_recreated(
    service: FakeService, pipe: LogPipe, clean_up: Callable[[Path], object]
) -> None:
    """An operator or logrotate may remove the file at any time."""
    service.write(b"one\n")
    pipe.drain()
    clean_up(service.log)
    service.write(b"two\n")
    pipe.drain()
    assert service.read_log() == [b"two"]


def test_unlinked_pipe_is_reopened_through_its_writer(tmp_path: Path) -> None:
    """Otherwise, the service would block on a full pipe."""
    log = tmp_path / "web.log"
    make_pipe(str(log), uid=None, gid=None)
    reader = os.open(f"{log}.fifo", os.O_RDWR | os.O_NONBLOCK)
    with subprocess.Popen(
        ["/bin/sh", "-c", f"exec 1<>{log}.fifo; rm {log}.fifo; echo here; exec sleep 30"]
    ) as writer:
        try:
            while not select.select([reader], [], [], 20)[0]:
                raise AssertionError("nothing was written")
            os.close(reader)
            with pytest.raises(FileNotFoundError):
                LogPipe(str(log))
            log_pipe = LogPipe(str(log), writer.pid)
            log_pipe.drain()
            log_pipe.close()
        finally:
            writer.kill()
    assert log.read_bytes().endswith(b" here\n")


def test_symlinks_at_pipe_and_log_paths_are_not_followed(tmp_path: Path) -> None:
    """Write access to the log directory must not allow redirecting the writes of a root process."""
    log, target = tmp_path / "web.log", tmp_path / "target"
    target.write_bytes(b"precious")
    (tmp_path / "web.log.fifo").symlink_to(target)
    path = make_pipe(str(log), uid=None, gid=None)
    assert stat.S_ISFIFO(os.lstat(path).st_mode)
    log.symlink_to(target)
    service = FakeService(log)
    log_pipe = LogPipe(str(log))
    service.write(b"evil\n")
    log_pipe.drain()
    log_pipe.close()
    os.close(service.fd)
    assert target.read_bytes() == b"precious"
