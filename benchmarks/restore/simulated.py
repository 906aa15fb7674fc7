"""Check rollout restores of random histories on a supervisor in virtual time.

    python benchmarks/restore/simulated.py --moments 1000

Each result is compared with a record of what was running at the restore point. The program exits
with 1 at the first mismatch. The simulation is in tests/support/rollouts/restore_histories.py.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
import tempfile
from collections import Counter
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.quick import parse_arguments
from tests.support.rollouts.restore_histories import run_random_restores

RESTORES_PER_HISTORY = 25


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--moments", type=int, default=1000)
    parser.add_argument(
        "--changes",
        type=int,
        default=20,
        help="number of changes in each history before its first restore",
    )
    parser.add_argument("--seed", type=int, default=1, help="random seed of the first history")
    args = parse_arguments(parser, moments=2, changes=2)
    counts = Counter[str]()
    history_count = -(-args.moments // RESTORES_PER_HISTORY)  # Round up.
    seeds = range(args.seed, args.seed + history_count)
    for seed in seeds:
        with (
            tempfile.TemporaryDirectory() as directory,
            Path(os.devnull).open("w") as null_output,
            contextlib.redirect_stderr(null_output),
        ):
            counts += run_random_restores(
                Path(directory),
                seed,
                changes=args.changes,
                moments=min(RESTORES_PER_HISTORY, args.moments - counts["restored"]),
            )
        print(f"seed {seed}: {counts['restored']} restored", flush=True)
    print(
        f"{counts['restored']} points in time from {len(seeds)} histories were restored exactly; "
        f"{counts['differed']} differed from the current state"
    )
    print(f"{counts['refused']} more were refused because they were in the middle of a change")


if __name__ == "__main__":
    main()
