"""Measure the cost of archiving PostgreSQL's log, and how base backups and restores scale.

    python benchmarks/restore/log_archive.py --megabytes 200 2000

It uses the PostgreSQL and the restic that are on PATH.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, suppress
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, record
from supervisor.backups.log_catalog import choose_recovery
from supervisor.base import clock
from tests.support.projects.archived_server import (
    Host,
    Server,
    create_work_dir,
)
from tests.support.waiting import until

ROWS_PER_MB = 5700
FILL = """CREATE TABLE orders AS
SELECT n, md5(n::text) AS customer, repeat(md5((-n)::text), 3) AS note
FROM generate_series(1, {rows}) AS n"""


def await_protection(host: Host) -> None:
    now = clock.wall()

    def is_protected() -> bool:
        return (state := host.read_state()).until > now and not state.is_saving_base

    until("the archive is current", is_protected, within_s=3600, details=host.read_state)


def run_pgbench(server: Server, hosts: list[Host], seconds: int) -> float:
    with ExitStack() as stack:
        for host in hosts:
            stack.enter_context(host.archive(is_data_host=host is hosts[0]))
            await_protection(host)
            with host.open_spool().lock():  # Wait for the work with which an archiver starts.
                pass
        output = server.client.run("pgbench", "--client=4", f"--time={seconds}")
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


def measure_throughput(rounds: int, seconds: int) -> None:
    with create_work_dir() as directory, Server(directory) as server:
        server.client.run("pgbench", "--initialize", "--scale=10")
        hosts = [Host("shop", server, directory / name) for name in ("data", "copy")]
        rates: list[list[float]] = [[], [], []]
        for index in range(rounds):
            for count in (2, 0, 1)[:: -1 if index % 2 else 1]:
                rates[count].append(run_pgbench(server, hosts[:count], seconds))
    print(f"pgbench without archiving: {[round(rate) for rate in rates[0]]} transactions/s")
    for label, samples in (("one archiver", rates[1]), ("two archivers", rates[2])):
        ratios = [rate / plain for rate, plain in zip(samples, rates[0], strict=True)]
        print(f"{label}: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")
        record(f"pgbench with {label} relative to none", ratios, RATIO, at_least=0.9)


def list_memory_kib(pid: int) -> Iterator[int]:
    """Yield the private memory of a process and of its descendants."""
    with suppress(OSError):
        status = Path(f"/proc/{pid}/status").read_text()
        yield from map(int, re.findall(r"RssAnon:\s+(\d+)", status))
        for path in Path(f"/proc/{pid}/task").glob("*/children"):
            for child in path.read_text().split():
                yield from list_memory_kib(int(child))


def measure(executor: ThreadPoolExecutor, label: str, action: Callable[[], object]) -> float:
    started_at, peak_kib = time.monotonic(), 0
    future = executor.submit(action)
    while wait([future], 0.1).not_done:
        peak_kib = max(peak_kib, sum(list_memory_kib(os.getpid())))
    future.result()
    elapsed_s = time.monotonic() - started_at
    print(f"{label}: {elapsed_s:.1f} s, {peak_kib / 1024:.0f} MiB")
    record(f"Peak memory of {label}", [peak_kib / 1024], "MiB")
    return elapsed_s


def measure_size(megabytes: int) -> None:
    # A server ends with the thread that has started it, so the executor must outlive it.
    with (
        ThreadPoolExecutor(1) as executor,
        create_work_dir() as directory,
        Server(directory) as server,
    ):
        server.query(FILL.format(rows=megabytes * ROWS_PER_MB), "VACUUM FREEZE", "CHECKPOINT")
        print(*server.query("SELECT pg_size_pretty(pg_database_size('postgres'))"))
        host, copy = Host("shop", server, directory / "host"), server.create_data_dir().directory
        command = (
            "pg_basebackup",
            "-Ft",
            "--compress=zstd",
            "--checkpoint=fast",
            f"--pgdata={copy}",
        )
        peer_s = measure(
            executor, f"pg_basebackup of {megabytes} MB", lambda: server.client.run(*command)
        )
        shutil.rmtree(copy)
        with host.archive():
            backup_s = measure(
                executor, f"a base backup of {megabytes} MB", lambda: await_protection(host)
            )
        recovery = choose_recovery(host.read_log(), None)
        restore_s = measure(
            executor,
            f"a restore of {megabytes} MB",
            lambda: server.restore(host.repository, recovery),
        )
        if server.query("SELECT count(*) FROM orders") != [str(megabytes * ROWS_PER_MB)]:
            sys.exit("the restore has lost rows")
    for label, elapsed_s in (("Base backup", backup_s), ("Restore", restore_s)):
        record(f"{label} of {megabytes} MB relative to pg_basebackup", [elapsed_s / peer_s], RATIO)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, nargs="*", default=[200, 2000])
    parser.add_argument("--rounds", type=int, default=5, help="rounds of pgbench")
    parser.add_argument("--seconds", type=int, default=30, help="length of each pgbench run")
    args = parse_arguments(parser, megabytes=[1], rounds=1, seconds=1)
    if args.rounds:
        measure_throughput(args.rounds, args.seconds)
    for megabytes in args.megabytes:
        measure_size(megabytes)


if __name__ == "__main__":
    main()
