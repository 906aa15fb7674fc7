"""The command line of all simulators: repeat one seed, or run many in several processes."""

from __future__ import annotations

import argparse
import multiprocessing
from collections.abc import Callable

SHOWN = 3  # failures with full details; the others have a line each


def arguments(module: str, about: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=f"python -m {module}", description=about)
    parser.add_argument("--seed", type=int, help="only this one, and what it came to")
    parser.add_argument("--from", dest="first", type=int, default=0)
    parser.add_argument("--count", type=int, default=200)
    parser.add_argument("--jobs", type=int, default=1)
    return parser


def run_many(asked: argparse.Namespace, failure_of: Callable[[int], str]) -> int:
    """The number of seeds that fail, at most 100, as an exit code. `failure_of` is a module's
    function that returns an empty text for success.
    """
    seeds = range(asked.first, asked.first + asked.count)
    with multiprocessing.Pool(asked.jobs) as pool:
        failures = [text for text in pool.imap_unordered(failure_of, seeds, chunksize=4) if text]
    for text in failures:
        print(text if len(failures) <= SHOWN else text.splitlines()[0])
    print(f"{len(seeds) - len(failures)} of {len(seeds)} seeds hold")
    return min(len(failures), 100)


def main(
    args: list[str],
    module: str,
    about: str,
    *,
    run_seed: Callable[[int], object],
    failure_of: Callable[[int], str],
) -> int:
    """The exit code of a simulator without options of its own."""
    asked = arguments(module, about).parse_args(args)
    if asked.seed is None:
        return run_many(asked, failure_of)
    text = failure_of(asked.seed)
    print(text or run_seed(asked.seed))
    return int(bool(text))
