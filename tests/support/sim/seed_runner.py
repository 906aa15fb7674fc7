"""The simulators' shared command line, which replays one seed or runs many in parallel."""

from __future__ import annotations

import argparse
import multiprocessing
import sys
import traceback
from collections.abc import Callable
from functools import partial

MAX_DETAILED_FAILURES = 3  # If more seeds fail, each gets only one line.


def create_parser(module: str, description: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=f"python -m {module}", description=description)
    parser.add_argument("--seed", type=int, help="run only this seed and print its result")
    parser.add_argument("--from", dest="first", type=int, default=0)
    parser.add_argument("--count", type=int, default=200)
    parser.add_argument("--jobs", type=int, default=1)
    return parser


def run_many(options: argparse.Namespace, describe_failure: Callable[[int], str]) -> int:
    """Run a range of seeds, and return the number of failures (at most 100) as an exit code.

    `describe_failure` runs one seed and returns "" if it passes. It must be a module-level
    function, so that it can be sent to the worker processes.
    """
    seeds = range(options.first, options.first + options.count)
    with multiprocessing.Pool(options.jobs) as pool:
        failures = [
            report for report in pool.imap_unordered(describe_failure, seeds, chunksize=4) if report
        ]
    for report in failures:
        print(report if len(failures) <= MAX_DETAILED_FAILURES else report.splitlines()[0])
    print(f"{len(seeds) - len(failures)} of {len(seeds)} seeds passed")
    return min(len(failures), 100)


def main(
    args: list[str],
    module: str,
    description: str,
    *,
    run_seed: Callable[[int], object],
    describe_failure: Callable[[int], str],
) -> int:
    """Run a simulator that has no options of its own, and return the exit code."""
    options = create_parser(module, description).parse_args(args)
    if options.seed is None:
        return run_many(options, describe_failure)
    report = describe_failure(options.seed)
    print(report or run_seed(options.seed))
    return int(bool(report))


def describe_failure(module, run_seed, seed):
    """Describe a seed's violation, or return "". `run_seed` returns that and the log."""
    if (error := run_seed(seed)[0]) is None:
        return ""
    place = traceback.extract_tb(error.__traceback__)[-1]
    summary = str(error).partition("\n")[0][:200] or f"{place.name}: {place.line}"
    return f"seed {seed}: {summary}\nreplay: python -m {module} --seed {seed}"


def run_histories(module, description, run_seed):
    """Run the seeds that the command line selects. For a single one, print its log."""
    options = create_parser(module, description).parse_args(sys.argv[1:])
    if options.seed is None:
        sys.exit(run_many(options, partial(describe_failure, module, run_seed)))
    failure, lines = run_seed(options.seed)
    print("\n".join(lines))
    if failure is not None:
        raise failure
