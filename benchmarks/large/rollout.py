"""Simulate rollouts of a large service group in virtual time, using the production logic.

    python benchmarks/large/rollout.py [sizes] [faults]

`sizes` varies the number of members and batches without faults. `faults` runs the other scenarios
in tests/support/sim/rollouts/large_fleet.py. The invariants are checked after every step
of a member, and the program exits with an error if one is violated.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.quick import parse_arguments
from tests.support.sim.rollouts.large_fleet import SCENARIOS, roll_out


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "sections", nargs="*", metavar="SECTION", help="sections to run: sizes, faults"
    )
    parser.add_argument("--members", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=1)
    args = parse_arguments(parser, members=20)
    count = args.members
    # Each case is a scenario, a number of members, and a batch size in percent.
    sections = {
        "sizes": [
            ("good", *case)
            for case in ((count // 10, 10), (count // 2, 10), (count, 10), (count, 20), (count, 5))
        ],
        "faults": [(story, count, 10) for story in SCENARIOS[1:]],
    }
    if unknown := {*args.sections} - sections.keys():
        parser.error(f"there is no section {min(unknown)}")
    print(
        "| Scenario | Members | Batches | Result | Virtual time | Peak unavailable | Revisions | "
        "Document | Steps |\n" + "|---" * 9 + "|"
    )
    for scenario, members, batch_percent in (
        case for name in args.sections or sections for case in sections[name]
    ):
        run = roll_out(scenario, members, batch_percent, args.seed)
        steps = ", ".join(f"{number} {step}" for step, number in run.steps.items())
        cells = (
            f"{run.took_s:.0f} s | {run.peak_unavailable} of {run.max_unavailable} | "
            f"{run.revisions} | "
            f"{run.largest / 1024:.0f} KiB"
        )
        print(
            f"| {scenario} | {members:,} | {-(-members // run.max_unavailable)} | {run.result} | "
            f"{cells} | {steps} |",
            flush=True,
        )


if __name__ == "__main__":
    main()
