"""Count the failovers that a busy machine causes, with the default lease or with a short one.

    python benchmarks/lease_under_load.py [--short] [--minutes 60] [--load 10] [--no-upgrades]

Requires root. The cluster is that of failover.py, and `--load` processes keep the CPUs busy. No
host fails, so every change of the fencing token is a false failover. The leader's supervisor is
upgraded after one minute, and then every ten. `--short` uses the 8-second lease of `--network
local`, but keeps the ring's other timing. The run ends at the first failover.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.failover import log
from benchmarks.private_mounts import enter_private_mounts
from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from tests.support.plans.fault_cluster import Layout, SteadCluster

POLL_S = 20.0
FIRST_UPGRADE_S, UPGRADE_INTERVAL_S = 60.0, 600.0


class ShortLeaseCluster(SteadCluster):
    """The host that sets the first electorate chooses the duration of the lease for good."""

    first_options: tuple[str, ...] = ("--network=local",)

    def start_programs(self, number: int) -> None:
        super().start_programs(number, *(self.first_options if number == 0 else ()))

    def create(self) -> None:
        super().create()
        self.until_all("are healthy", self.is_healthy)
        self.first_options = ()
        self.reboot(0)


def read_lease(cluster: SteadCluster) -> dict[str, object]:
    return dict(json.loads(cluster.run("lease", "status", cluster.group, "--json", on=1)))


def watch(cluster: SteadCluster, duration_s: float, *, has_upgrades: bool) -> float:
    """Return the time until the first failover, or `duration_s` if there is none."""
    token, leader = read_lease(cluster)["token"], cluster.find_leader()
    began_at, upgrade_at = time.monotonic(), FIRST_UPGRADE_S
    while (elapsed_s := time.monotonic() - began_at) < duration_s:
        if has_upgrades and elapsed_s >= upgrade_at:
            log(f"upgrading the supervisor of h{leader} at a load of {os.getloadavg()[0]:.1f}")
            cluster.run("sup", "upgrade", on=leader)
            upgrade_at += UPGRADE_INTERVAL_S
        time.sleep(POLL_S)
        with suppress(AssertionError):  # That supervisor may be starting.
            if read_lease(cluster)["token"] != token:
                log(cluster.run("events", "--kind=leader", on=1))
                log(cluster.describe())
                return elapsed_s
    return duration_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--short", action="store_true")
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--load", type=int, default=10)
    parser.add_argument("--upgrades", action=argparse.BooleanOptionalAction, default=True)
    options = parse_arguments(parser, minutes=0.5, load=1)
    enter_private_mounts()
    cluster_type = ShortLeaseCluster if options.short else SteadCluster
    with ExitStack() as stack:
        base = Path(stack.enter_context(TemporaryDirectory(prefix="stead-lease-")))
        cluster = stack.enter_context(cluster_type.start(base, Layout.TRIO))
        cluster.await_synchronous()
        time.sleep(25)  # A restarted elector does not vote at first.
        lease_s = read_lease(cluster)["lease_s"]
        for _ in range(options.load):
            busy = ["timeout", str(60 * options.minutes + 300), "sh", "-c", "while :; do :; done"]
            # With autogroups, the scheduler would count all loops of one session as one process.
            process = stack.enter_context(subprocess.Popen(busy, start_new_session=True))
            stack.callback(process.terminate)
        survived_s = watch(cluster, 60 * options.minutes, has_upgrades=options.upgrades)
        log(f"the load is {os.getloadavg()[0]:.1f}")
    record(f"time without a false failover, with a lease of {lease_s} s", [survived_s / 60], "min")
    print(f"RESULT lease of {lease_s} s: no failover for {survived_s / 60:.1f} minutes")


if __name__ == "__main__":
    main()
