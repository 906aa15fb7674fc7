"""Apply one fleet file to many real supervisors: a first start, a good change and a bad one.

    python benchmarks/large/real_fleet.py [--hosts 100] [--services 10]

Every host runs every service. The good change updates one service, and the bad one gives it a
release that exits at once. The benchmark fails unless every host runs the good release after both,
and only the first batch has started the bad one. All hosts share this machine's CPUs.
"""

from __future__ import annotations

import argparse
import math
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from benchmarks.ring_hosts import Host, Ring, running_ring
from benchmarks.ring_real import cpu_s
from benchmarks.supervisors import STEAD, memory_kib
from hart.toml import dumps
from steadlib.errors import ServiceError
from tests.support.supervisor import real_depot

BATCH_PERCENT: Final = 10
IDLE_S: Final = 30.0
FIRST, GOOD, BAD = "1", "2", "3"  # The versions of the service that changes.
# Each start leaves a file with its version, so that the result does not rest on Stead's reports.
RUN_HOOK: Final = "#!/bin/sh\ntouch {{pkg.svc_var_path}}/started-{{pkg.version}}\n%s\n"


def publish(depot: real_depot.TestDepot, name: str, version: str) -> None:
    hook = RUN_HOOK % ("exit 1" if version == BAD else "exec sleep 100000")
    files = {"hooks/run": hook, "service.toml": "", "config/service.json": "", "service.py": ""}
    depot.publish(f"t/{name}/{version}/20260101000000", files=files)


class Fleet:
    def __init__(self, ring: Ring, depot: real_depot.TestDepot, service_count: int) -> None:
        self._ring, self._depot = ring, depot
        self._names = [f"s{number}" for number in range(service_count)]
        for name in self._names:
            publish(depot, name, FIRST)
        for version in (GOOD, BAD):
            publish(depot, self._names[0], version)
        for host in ring.hosts:
            depot.install_key_in(host.root)

    def apply(self, version: str, *, code: int = 0) -> None:
        update = {"max_unavailable": f"{BATCH_PERCENT}%"}
        services = {
            name: {"ident": f"t/{name}/{FIRST}", "roles": ["all"], "update": update}
            for name in self._names
        }
        services[self._names[0]]["ident"] = f"t/{self._names[0]}/{version}"
        hosts = {host.name: ["all"] for host in self._ring.hosts}
        path = self._depot.build_root.path / "fleet.toml"
        file = {"fleet": {"depot": self._depot.url}, "hosts": hosts, "service": services}
        path.write_text(dumps(file))
        command = [STEAD, "apply", str(path), "--yes", f"--root={self._ring.hosts[0].root.path}"]
        result = subprocess.run(command, stdout=subprocess.DEVNULL, check=False)
        if result.returncode != code:
            sys.exit(f"stead apply has exited with {result.returncode}, and not with {code}")

    def require_version(self, version: str) -> None:
        expected = dict.fromkeys(self._names, FIRST) | {self._names[0]: version}
        for host in self._ring.hosts:
            rows = [row for row in host.send_command("status") if row["state"] == "ready"]
            running = {row["service"]: row["release"].split("/")[2] for row in rows}
            if running != expected or not self.has_started(host, version):
                sys.exit(f"{host.name} runs {running}")

    def has_started(self, host: Host, version: str) -> bool:
        return (host.root.service(self._names[0]) / f"var/started-{version}").exists()


def measure(label: str, ring: Ring, work: Callable[[], object]) -> None:
    """Report the duration of some work, and the CPU time and memory of the average host."""
    count = len(ring.hosts)
    pids = [pid for host in ring.hosts if host.process for pid in (host.pid, host.process.pid)]
    began_at, used_s = time.monotonic(), sum(map(cpu_s, pids))
    work()
    elapsed_s, host_cpu_s = time.monotonic() - began_at, (sum(map(cpu_s, pids)) - used_s) / count
    memory_mib = sum(memory_kib(pid)["Pss"] for pid in pids) / count / 1024
    record(f"{label} on {count} real hosts", [elapsed_s], "s", processor=f"{host_cpu_s:.1f} s")
    cells = (
        f"{elapsed_s:.0f} s | {host_cpu_s:.2f} s | {memory_mib:.0f} MiB | {os.getloadavg()[0]:.0f}"
    )
    print(f"| {label} | {cells} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--hosts", type=int, default=100)
    parser.add_argument("--services", type=int, default=10)
    parser.add_argument("--idle", type=float, default=IDLE_S, metavar="SECONDS")
    options = parse_arguments(parser, hosts=2, services=1, idle=0.0)
    with (
        tempfile.TemporaryDirectory() as directory,
        real_depot.depot(Path(directory)) as depot,
        running_ring(options.hosts) as ring,
    ):
        fleet = Fleet(ring, depot, options.services)
        print("| Step | Time | CPU time per host | Memory per host | Load |\n|---|---|---|---|---|")
        measure("First start", ring, lambda: fleet.apply(FIRST))
        fleet.require_version(FIRST)
        measure("Idle", ring, lambda: time.sleep(options.idle))
        measure("Good change", ring, lambda: fleet.apply(GOOD))
        fleet.require_version(GOOD)
        measure("Bad change", ring, lambda: fleet.apply(BAD, code=ServiceError.exit_code))
        fleet.require_version(GOOD)
        affected = sum(fleet.has_started(host, BAD) for host in ring.hosts)
        batch_size = math.ceil(options.hosts * BATCH_PERCENT / 100)
        print(f"{affected} hosts have started the bad release; a batch has {batch_size}")
        if not 1 <= affected <= batch_size:
            sys.exit("the bad change has not stopped at its first batch")


if __name__ == "__main__":
    main()
