"""Plant a sample of faults in the decision logic, and report those that the fast tests miss.

mutmut supplies the mutations. Its own runner would write out every mutant and limit their elapsed
time. This one replaces a function's code in the memory of a forked pytest, and changes no source.
"""

import argparse
import gc
import hashlib
import importlib
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise, takewhile
from os.path import commonpath
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any

import coverage
import pytest

from tests.support.mutants.sample import Mutant, draw_sample
from tests.support.mutants.scope import PROJECT, SOURCES, TESTS, expand
from tests.support.mutants.trial import Outcome, collect_from_child, judge, restart_timers

QUICK_TEST_S = 0.05  # Below this CPU time, the distance from the mutant decides the order.


def walk_code(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from walk_code(constant)


def index_functions(paths: list[Path]) -> dict[tuple[str, int], FunctionType]:
    """Import the files, and return all functions by file and line, including wrapped ones."""
    for path in paths:
        importlib.import_module(".".join(path.relative_to(PROJECT).with_suffix("").parts))
    gc.unfreeze()
    functions = {
        (value.__code__.co_filename, value.__code__.co_firstlineno): value
        for value in gc.get_objects()
        if type(value) is FunctionType and value.__name__ != "<lambda>"
    }
    gc.freeze()
    return functions


class MutationRun:
    """A pytest plugin that runs the collected tests against one mutant after another."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.sources = expand(SOURCES)
        self.items: dict[str, pytest.Item] = {}
        self.profiles: dict[str, Any] = {}
        self.has_failed = False

    def pytest_configure(self) -> None:
        from hypothesis import Phase, settings

        settings.register_profile("mutants", settings(), phases=[Phase.explicit, Phase.generate])
        settings.load_profile("mutants")

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.has_failed |= report.failed

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise session.Interrupted("some tests could not be collected")
        self.items = {item.nodeid: item for item in session.items}
        session.config._tmp_path_factory.getbasetemp()  # All forks share one directory.
        functions = index_functions(self.sources)
        self.load_profiles(session.config.cache)
        mutants = draw_sample(self.sources, self.options.seed, self.options.count)
        gc.collect()
        gc.freeze()
        outcomes = Counter(
            self.try_mutant(number, mutant, functions[str(mutant.path), mutant.function_line])
            for number, mutant in enumerate(mutants, 1)
            if not self.options.only or number in self.options.only
        )
        pytest.exit(", ".join(f"{outcomes[outcome]} {outcome}" for outcome in Outcome), 0)

    def run_tests(self, tests: Sequence[str]) -> Iterator[bool]:
        """Yield whether each test passes."""
        for item, following in pairwise([*(self.items[test] for test in tests), None]):
            self.has_failed = False
            restart_timers()
            item.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
            yield not self.has_failed

    def profile_tests(self, tests: Sequence[str]) -> Iterator[dict[str, Any] | None]:
        """Yield the CPU time and the executed lines of each test, or None if it fails."""
        tracer = coverage.Coverage(None, config_file=False, include=list(map(str, self.sources)))
        tracer.set_option("run:disable_warnings", ["no-data-collected", "already-imported"])
        tracer.set_option("run:core", "ctrace")  # sys.monitoring reports each line only once.
        tracer.start()
        started = time.process_time()
        for has_passed in self.run_tests(tests):
            cpu_s = time.process_time() - started
            data = tracer.get_data()
            lines = {path: data.lines(path) for path in data.measured_files()}
            data.purge_files([path for path in lines if lines[path]])
            yield {"cpu_s": cpu_s, "lines": lines} if has_passed else None
            started = time.process_time()

    def load_profiles(self, cache: pytest.Cache) -> None:
        """Profile the tests that have not yet passed with this version of the sources."""
        digest = hashlib.sha256(b"".join(path.read_bytes() for path in self.sources)).hexdigest()
        known = cache.get(f"mutants/{digest}", {})
        pending = [test for test in self.items if not known.get(test)]
        print(f"measuring the coverage of {len(pending)} tests", flush=True)
        while pending:
            # The last entry stands for the test that reached the CPU limit, if any did.
            profiles = [*collect_from_child(lambda: self.profile_tests(pending)), None]
            known.update(zip(pending, profiles, strict=False))
            del pending[: len(profiles)]
        cache.set(f"mutants/{digest}", known)
        self.profiles = {test: known[test] for test in self.items if known[test]}
        for test in sorted(self.items.keys() - self.profiles.keys()):
            print(f"ignoring {test}, which fails or is too slow under coverage")

    def find_covering_tests(self, mutant: Mutant) -> list[str]:
        """Return the tests that reach the mutant, the fastest and then the nearest first."""
        mirror = "tests" / mutant.path.relative_to(PROJECT)
        ranking = sorted(
            (max(profile["cpu_s"], QUICK_TEST_S), -len(commonpath([mirror, test])), test)
            for test, profile in self.profiles.items()
            if not set(mutant.lines).isdisjoint(profile["lines"].get(str(mutant.path), ()))
        )
        return [test for _, _, test in ranking]

    def try_mutant(self, number: int, mutant: Mutant, function: FunctionType) -> Outcome:
        mutated = next(
            code
            for code in walk_code(compile(mutant.render(), mutant.path, "exec"))
            if (code.co_firstlineno, code.co_name) == (mutant.function_line, function.__name__)
        )

        def find_failure(tests: Sequence[str], is_mutated: bool) -> str | None:
            def run_until_failure() -> Iterator[bool]:
                if is_mutated:
                    function.__code__ = mutated
                return takewhile(bool, self.run_tests(tests))

            passed = len(collect_from_child(run_until_failure))
            return tests[passed] if passed < len(tests) else None

        covering = self.find_covering_tests(mutant)
        selected, spent_s = [], 0.0
        for test in covering:
            if spent_s < self.options.budget:
                selected.append(test)
                spent_s += self.profiles[test]["cpu_s"]
        outcome, reason = judge(selected, find_failure)
        place = f"{mutant.path.relative_to(PROJECT)}:{mutant.lines[-1]}"
        print(f"{number} {outcome} {place} ({len(covering)} tests reach it): {reason}", flush=True)
        if outcome is not Outcome.CAUGHT:
            print(mutant.format_diff(), flush=True)
        return outcome


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--count", type=int, required=True)
    parser.add_argument("--only", type=int, nargs="+", help="Try the mutants with these numbers.")
    parser.add_argument(
        "--budget", type=float, default=float("inf"), help="Limit each mutant's CPU seconds."
    )
    arguments = ["-q", "--suite=fast", "--timeout=0", "--tb=no", "--assert=plain", "--capture=sys"]
    arguments += ["-p", "no:randomly", *map(str, expand(TESTS))]
    return pytest.main(arguments, plugins=[MutationRun(parser.parse_args())])


if __name__ == "__main__":
    sys.exit(main())
