"""Tests for reading and following logs while they are written, rotated and compressed."""

from __future__ import annotations

import gzip
import os
from pathlib import Path

from supervisor.holder.log_rotation import rotate
from supervisor.service.logs import reader
from supervisor.service.logs.reader import LogFollower, last_lines, read_last_output


def compress(path: Path) -> None:
    path.with_name(path.name + ".gz").write_bytes(gzip.compress(path.read_bytes()))
    path.unlink()


def test_last_lines_span_rotated_and_compressed_files(tmp_path: Path) -> None:
    """Files are read in numeric order, and a file that is being compressed is read only once."""
    log = tmp_path / "run.log"
    for number, text in {9: "1\n2\n", 10: "3\n", 11: "4\n5\n"}.items():
        (tmp_path / f"run.log.{number}").write_text(text)
    compress(tmp_path / "run.log.9")
    (tmp_path / "run.log.10.gz").write_bytes(gzip.compress(b"3\n"))
    log.write_text("6\n7")
    assert last_lines(log, 100) == [b"1\n", b"2\n", b"3\n", b"4\n", b"5\n", b"6\n", b"7"]
    assert [last_lines(log, number) for number in (0, 1, 3)] == [[], [b"7"], [b"5\n", b"6\n", b"7"]]
    assert list(reader.iter_all_lines(log)) == last_lines(log, 100)


def test_line_split_by_rotation_is_rejoined(tmp_path: Path) -> None:
    (tmp_path / "run.log.1").write_text("a\nbe")
    (tmp_path / "run.log").write_text("gun\nb\n")
    assert last_lines(tmp_path / "run.log", 3) == [b"a\n", b"begun\n", b"b\n"]


def test_long_logs_are_read_from_their_end(tmp_path: Path) -> None:
    """Lines that cross a read block boundary stay intact."""
    log = tmp_path / "run.log"
    lines = [b"%d " % number + b"x" * 1000 + b"\r\n" for number in range(2000)]
    log.write_bytes(b"".join(lines))
    assert last_lines(log, 700) == lines[-700:]


def test_corrupt_archive_is_reported_and_other_files_are_still_read(tmp_path: Path) -> None:
    (tmp_path / "run.log.1.gz").write_bytes(gzip.compress(b"one\n" * 1000)[:-9])
    (tmp_path / "run.log.2.gz").write_bytes(b"no gzip")
    (tmp_path / "run.log").write_text("end\n")
    lines = last_lines(tmp_path / "run.log", 5000)
    assert lines[-1] == b"end\n"
    assert lines.count(b"stead: the rest of this packed log is damaged\n") == 2


def test_files_older_than_since_are_skipped(tmp_path: Path) -> None:
    (tmp_path / "run.log.1").write_text("old\n")
    os.utime(tmp_path / "run.log.1", (1000, 1000))
    (tmp_path / "run.log").write_text("new\n")
    assert list(reader.iter_all_lines(tmp_path / "run.log", since_s=2000.0)) == [b"new\n"]


def test_iteration_survives_concurrent_rotation_compression_and_pruning(
    tmp_path: Path,
) -> None:
    """Lines are read lazily, so all of this can happen while a large log is being read."""
    log = tmp_path / "run.log"
    for number in range(4):
        log.write_text(f"{number}a\n{number}b\n")
        rotate(str(log), max_bytes=1000)
    log.write_text("4a\n4")
    follower = LogFollower(log)
    lines = reader.iter_all_lines(log, follower=follower)
    assert next(lines) == b"0a\n"
    compress(tmp_path / "run.log.1")
    compress(tmp_path / "run.log.2")
    with log.open("a") as writer:
        writer.write("b\n")
    rotate(str(log), max_bytes=1000)
    compress(tmp_path / "run.log.5")
    log.write_text("5a\n")
    # Pruning this file removes the lines 2a and 2b.
    (tmp_path / "run.log.3").unlink()
    assert list(lines) == [b"0b\n", b"1a\n", b"1b\n", b"3a\n", b"3b\n", b"4a\n", b"4"]
    assert [follower.read() for _ in range(3)] == [b"b\n", b"5a\n", b""], (
        "the follower must resume where the iteration ended"
    )
    follower.close()


def test_iteration_rejoins_split_lines_and_bounds_line_length(tmp_path: Path) -> None:
    log = tmp_path / "run.log"
    assert list(reader.iter_all_lines(log)) == []
    (tmp_path / "run.log.1").write_text("a\nbe")
    (tmp_path / "run.log.2").write_text("gu")
    # run.log.3 is missing.
    (tmp_path / "run.log.4").write_text("n\nlost ")
    log.write_bytes(b"x" * 200_000 + b"\nend")
    lines = list(reader.iter_all_lines(log))
    assert lines[:3] == [b"a\n", b"begu", b"n\n"], "lines must not be joined across a gap"
    assert b"".join(lines[3:]) == b"lost " + b"x" * 200_000 + b"\nend"
    assert max(map(len, lines)) < 70_000, "a huge line must be returned in pieces"


def test_follower_continues_across_rotations(tmp_path: Path) -> None:
    """The old file is read to its end first, and several rotations between reads lose nothing."""
    log = tmp_path / "run.log"
    log.write_text("old\n")
    follower = LogFollower(log)
    assert (last_lines(log, lines=9, follower=follower), follower.read()) == ([b"old\n"], b"")
    for number in range(4):
        with log.open("a") as writer:
            writer.write(f"{number}\n")
        rotate(str(log), max_bytes=1000)
    compress(tmp_path / "run.log.2")
    log.write_text("now\n")
    assert [follower.read() for _ in range(6)] == [b"0\n", b"1\n", b"2\n", b"3\n", b"now\n", b""]
    follower.close()


def test_follower_survives_deletion_and_truncation(tmp_path: Path) -> None:
    log = tmp_path / "run.log"
    follower = LogFollower(log)
    assert follower.read() == b""
    log.write_text("one\n")
    assert (follower.read(), follower.read()) == (b"one\n", b"")
    # The log is truncated.
    log.write_text("")
    assert follower.read() == b""
    log.write_text("x\n")
    assert follower.read() == b"x\n"
    # The log is deleted and created again.
    log.unlink()
    assert follower.read() == b""
    log.write_text("new\n")
    assert (follower.read(), follower.read()) == (b"new\n", b"")
    # Two of three rotated files are pruned before the follower reads them.
    for number in range(3):
        log.write_text(f"{number}\n")
        rotate(str(log), max_bytes=1000)
    (tmp_path / "run.log.1").unlink()
    (tmp_path / "run.log.2").unlink()
    log.write_text("now\n")
    assert b"2\n" in [follower.read() for _ in range(3)]
    follower.close()


def test_follower_resumes_from_saved_position(tmp_path: Path) -> None:
    """A position consists of the file's current or future rotation number and a byte offset."""
    log = tmp_path / "run.log"
    log.write_text("one\ntwo\n")
    first = LogFollower(log, number=1, position=4)
    assert (first.read(), first.rotation_number, first.position) == (b"two\n", 1, 8)
    first.close()
    with log.open("a") as writer:
        writer.write("three\n")
    rotate(str(log), max_bytes=1000)
    log.write_text("four\n")
    second = LogFollower(log, number=1, position=8)
    assert [second.read() for _ in range(3)] == [b"three\n", b"four\n", b""]
    second.close()


def test_last_output_omits_timestamps_blank_lines_and_oversized_lines(tmp_path: Path) -> None:
    """The output is quoted in failure messages, so it must be short."""
    log = tmp_path / "run.log"
    assert read_last_output(log) == []
    log.write_bytes(
        b"x" * 20_000
        + b"\n2026-01-31T23:59:59.123Z no route to host\n\n2026-01-31T23:59:59.124Z  bye \xff\n"
    )
    assert read_last_output(log) == ["no route to host", "bye �"]
    assert read_last_output(log, lines=1) == ["bye �"]
    log.write_bytes(
        b"2026-01-31T10:00:00.000Z of another process\n2026-01-31T10:00:05.000Z ours\n"
        b"with two lines\n"
    )
    # The two Unix times are 10:00:01 and 10:00:09 on that day.
    assert read_last_output(log, since_s=1769853601.0) == ["ours", "with two lines"]
    assert read_last_output(log, since_s=1769853609.0) == []
    log.write_bytes(b"    KEY = os.environ['KEY']\n          ~~~~~~~~~~^^^^^^^\nKeyError: 'KEY'\n")
    assert read_last_output(log, lines=2) == ["KEY = os.environ['KEY']", "KeyError: 'KEY'"], (
        "traceback carets must be skipped"
    )
    log.write_bytes(b"y" * 20_000)
    assert read_last_output(log) == []


GUNICORN = """[2026-12-22 08:00:00 +0000] [7] [ERROR] Exception in worker process
Traceback (most recent call last):
  File "/app/app.py", line 3, in <module>
    SECRET = os.environ["SECRET"]
             ~~~~~~~~~~^^^^^^^^^^
KeyError: 'SECRET'
[2026-12-22 08:00:00 +0000] [7] [INFO] Worker exiting (pid: 7)
[2026-12-22 08:00:00 +0000] [6] [ERROR] Shutting down: Master
[2026-12-22 08:00:00 +0000] [6] [ERROR] Reason: Worker failed to boot.
"""


def test_gunicorn_boot_failure_reports_worker_exception(tmp_path: Path) -> None:
    log = tmp_path / "run.log"
    log.write_text(GUNICORN)
    assert read_last_output(log, lines=1) == ["KeyError: 'SECRET'"]
    log.write_text(GUNICORN.replace("Worker failed to boot", "SIGTERM"))
    assert read_last_output(log, lines=1) != ["KeyError: 'SECRET'"]
