"""Rollouts over a large group in virtual time, with the production rules: `benchmarks/large/rollout.py [sizes] [faults]`.

`sizes` changes the number of members and of batches, without faults. `faults` has the other stories of tests/sim/large_fleet.py. The
invariants are checked after every step of a member; a broken one ends the program with an error.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.quick import arguments
from tests.sim.large_fleet import STORIES, roll_out


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("sections", nargs="*", metavar="SECTION", help="sizes, faults")
    parser.add_argument("--members", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=1)
    asked = arguments(parser, members=20)
    count = asked.members
    sections = {
        "sizes": [("good", *each) for each in ((count // 10, 10), (count // 2, 10), (count, 10), (count, 20), (count, 5))],
        "faults": [(story, count, 10) for story in STORIES[1:]],
    }
    if unknown := {*asked.sections} - sections.keys():
        parser.error(f"there is no section {min(unknown)}")
    print("| Story | Members | Batches | Result | Virtual time | Most unavailable | Revisions | Document | Steps |\n" + "|---" * 9 + "|")
    for story, members, percent in (each for name in asked.sections or sections for each in sections[name]):
        run = roll_out(story, members, percent, asked.seed)
        steps = ", ".join(f"{number} {step}" for step, number in run.steps.items())
        figures = f"{run.took_s:.0f} s | {run.most_away} of {run.may_be_away} | {run.revisions} | {run.largest / 1024:.0f} KiB"
        print(f"| {story} | {members:,} | {-(-members // run.may_be_away)} | {run.result} | {figures} | {steps} |", flush=True)


if __name__ == "__main__":
    main()
