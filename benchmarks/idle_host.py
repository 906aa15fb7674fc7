"""Measure the CPU time and memory of all Stead processes on idle hosts after `stead up`.

    python benchmarks/idle_host.py [APPLICATION]

Requires root. The hosts have the default settings, which include isolation, a reverse proxy with a
certificate, and a tunnel.
"""

from __future__ import annotations

import argparse
import ctypes
import re
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout, suppress
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.up import APPLICATIONS, report, time_up
from tests.support import debian, release_builds
from tests.support.lab.lab import PACKAGES, create_lab, find_skip_reason
from tests.support.lab.laptop import Laptop, format_host_options

STEAD_PROGRAM = re.compile(r"/hab/pkgs/stead/|/pg_receivewal$")


class Usage(NamedTuple):
    """The CPU time and the proportional set size of a host's processes, by command line."""

    cpu_ms: Counter[str]
    memory_mib: Counter[str]


def read_cpu_ms(pid: int) -> float:
    """Return the CPU time of a process, including its finished threads and children."""
    clock_id = ctypes.c_int()
    if ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock_id)):
        raise ProcessLookupError(pid)
    child_ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    return 1000 * time.clock_gettime(clock_id.value) + 10 * sum(map(int, child_ticks))


def read_usage(namespace: Path) -> Usage:
    usage = Usage(Counter(), Counter())
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            is_on_host = (process / "ns/net").samefile(namespace)
            if is_on_host and STEAD_PROGRAM.search(str((process / "exe").readlink())):
                words = (process / "cmdline").read_text().split("\0")
                name = " ".join([process.name, *(Path(word).name for word in words)])
                pss_kib = (process / "smaps_rollup").read_text().partition("Pss:")[2].split()[0]
                usage.cpu_ms[name] = read_cpu_ms(int(process.name))
                usage.memory_mib[name] = int(pss_kib) / 1024
    assert usage.cpu_ms, "Stead is not running"
    return usage


@contextmanager
def deploy(args: argparse.Namespace) -> Iterator[list[Path]]:
    """Deploy the application, and yield the hosts' network namespaces."""
    (_, response, options), domain = APPLICATIONS[args.application], f"{args.application}.test"
    with tempfile.TemporaryDirectory(prefix="stead-idle-") as temporary:
        directory = Path(temporary)
        release = args.release or release_builds.build_current()
        (directory / "lab").mkdir()
        with create_lab(directory / "lab", debian.minimal_system(*PACKAGES)) as network:
            hosts = network.boot(args.hosts)
            network.point_dns(domain, *hosts)
            laptop = Laptop(network, release.absolute(), directory / "laptop")
            laptop.create(args.application)
            time_up(laptop, *format_host_options(hosts), f"--domain={domain}", *options)
            yield [network.get_namespace(host) for host in hosts]
            assert all(network.get(host, domain).startswith(response) for host in hosts)


def measure(namespaces: list[Path], seconds: float) -> tuple[list[float], list[float]]:
    """Return each host's CPU time per second and its memory, and print those of each process."""
    earlier = [read_usage(namespace) for namespace in namespaces]
    time.sleep(seconds)
    rates, sizes = [], []
    for number, (namespace, before) in enumerate(zip(namespaces, earlier, strict=True), 1):
        after = read_usage(namespace)
        used_ms = after.cpu_ms - before.cpu_ms
        for name, size in after.memory_mib.items():
            line = f"{used_ms[name] / seconds:5.2f} ms/s {size:5.1f} MiB {name:.70}"
            print(f"host {number}: {line}", file=sys.stderr)
        rates.append(used_ms.total() / seconds)
        sizes.append(after.memory_mib.total())
    return rates, sizes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("application", nargs="?", default="greeter", choices=APPLICATIONS)
    parser.add_argument("--release", type=Path, help="the output of `make release`")
    parser.add_argument("--hosts", type=int, default=3)
    parser.add_argument("--settle", type=float, default=90, metavar="SECONDS")
    parser.add_argument("--seconds", type=float, default=60)
    args = parse_arguments(parser, hosts=1, settle=0, seconds=1)
    if skip_reason := find_skip_reason():
        print(skip_reason, file=sys.stderr)
        sys.exit(0 if args.quick else 1)
    with redirect_stdout(sys.stderr), deploy(args) as namespaces:
        time.sleep(args.settle)
        rates, sizes = measure(namespaces, args.seconds)
    report("CPU time of Stead on an idle host", rates, "ms/s")
    report("Memory of Stead on an idle host", sizes, "MiB")


if __name__ == "__main__":
    main()
