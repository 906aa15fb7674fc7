"""Real hosts back to a moment two releases and one configuration ago, while their depot is stopped.

    python benchmarks/restore/real.py --hosts 10

Prints how long `stead deploy restore --yes --wait` takes on a host without the service: with one batch, and with a batch for each
host. Ends with 1 unless every service then answers as it did at that moment.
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

from benchmarks.quick import arguments
from tests.e2e.restored_fleet import ChangedFleet, changed_fleet
from tests.supervisor.real_supervisor import STEAD


def timed(fleet: ChangedFleet, expected: tuple[int, str], *options: str) -> float:
    """The seconds of one command."""
    command = [*STEAD, "deploy", "restore", *options, "--yes", "--wait", "900"]
    began = time.monotonic()
    subprocess.run(command, env={**os.environ, "STEAD_ROOT": str(fleet.watcher.root.path)}, check=True)
    took_s = time.monotonic() - began
    if set(answers := fleet.answers()) != {expected}:
        sys.exit(f"not restored: {answers}")
    return took_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hosts", type=int, default=10)
    parser.add_argument("--min-healthy-s", type=int, default=10)
    given = arguments(parser, hosts=1, min_healthy_s=1)
    hosts, period_s = given.hosts, given.min_healthy_s
    with tempfile.TemporaryDirectory() as place, changed_fleet(Path(place), hosts, min_healthy_time=f"{period_s}s") as fleet:
        together_s = timed(fleet, (1, "then"), "--at", fleet.moment, "--max-unavailable", "100%")
        timed(fleet, (3, "now"), "--undo", "--max-unavailable", "100%", "--min-healthy-time", "0s")
        single_s = timed(fleet, (1, "then"), "--at", fleet.moment)
    for how, took_s, periods in (("all at once", together_s, 1), ("one at a time", single_s, hosts)):
        print(f"{hosts} hosts, {how}: {took_s:.1f} s, which is {took_s - periods * period_s:.1f} s more than {periods} x {period_s} s")


if __name__ == "__main__":
    main()
