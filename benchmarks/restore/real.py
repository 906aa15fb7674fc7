"""Measure a rollout restore on real hosts while their depot is stopped.

    python benchmarks/restore/real.py --hosts 10

The restore goes back two releases and one configuration. The benchmark times
`stead rollout restore --yes --wait` on a host that does not run the service, once with a single
batch and once with one batch per host. It exits with 1 unless every service then responds as it
did at the restore point.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.quick import parse_arguments
from tests.support.fleet.restored_fleet import ChangedFleet, changed_fleet
from tests.support.supervisor.real_supervisor import STEAD


def time_restore(fleet: ChangedFleet, expected: tuple[int, str], *options: str) -> float:
    """Run a restore, check that all hosts return `expected`, and return the elapsed seconds."""
    command = [*STEAD, "rollout", "restore", *options, "--yes", "--wait", "900"]
    started_at = time.monotonic()
    subprocess.run(
        command, env={**os.environ, "STEAD_ROOT": str(fleet.watcher.root.path)}, check=True
    )
    elapsed_s = time.monotonic() - started_at
    if set(responses := fleet.fetch_responses()) != {expected}:
        sys.exit(f"the restore failed: {responses}")
    return elapsed_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hosts", type=int, default=10)
    parser.add_argument("--min-healthy-s", type=int, default=10)
    args = parse_arguments(parser, hosts=1, min_healthy_s=1)
    hosts, period_s = args.hosts, args.min_healthy_s
    with (
        tempfile.TemporaryDirectory() as directory,
        changed_fleet(Path(directory), hosts, min_healthy_time=f"{period_s}s") as fleet,
    ):
        all_at_once_s = time_restore(
            fleet, (1, "then"), "--at", fleet.moment, "--max-unavailable", "100%"
        )
        time_restore(
            fleet, (3, "now"), "--undo", "--max-unavailable", "100%", "--min-healthy-time", "0s"
        )
        one_at_a_time_s = time_restore(fleet, (1, "then"), "--at", fleet.moment)
    for label, elapsed_s, periods in (
        ("all at once", all_at_once_s, 1),
        ("one at a time", one_at_a_time_s, hosts),
    ):
        print(
            f"{hosts} hosts, {label}: {elapsed_s:.1f} s, which is "
            f"{elapsed_s - periods * period_s:.1f} s more than {periods} x {period_s} s"
        )


if __name__ == "__main__":
    main()
