"""Runs of tests in a forked process, and the decision whether they caught a mutant."""

import os
import pickle
import resource
import signal
import tempfile
import traceback
from collections.abc import Callable, Iterable, Sequence
from enum import StrEnum
from typing import Any

# A fast test needs less than a second. CPU time, unlike elapsed time, does not grow under load.
CPU_LIMIT_S = 10
# A test that waits this long may be blocked or merely starved, so it proves nothing.
ELAPSED_LIMIT_S = 60
# An endless loop that allocates must not exhaust the machine.
MEMORY_LIMIT_BYTES = 3 << 30


class Outcome(StrEnum):
    CAUGHT = "caught"
    SURVIVED = "survived"
    UNDECIDED = "undecided"


class InterruptedTrialError(Exception):
    """The process of a trial ended for a reason that says nothing about the mutant."""


def restart_timers() -> None:
    """Let the kernel kill this process if the next test exceeds a limit."""
    signal.setitimer(signal.ITIMER_PROF, CPU_LIMIT_S)
    signal.setitimer(signal.ITIMER_REAL, ELAPSED_LIMIT_S)


def collect_from_child(produce: Callable[[], Iterable[Any]]) -> list[Any]:
    """Return what a forked process produces until it finishes or reaches the CPU limit."""
    with tempfile.TemporaryFile() as results:
        if (pid := os.fork()) == 0:
            try:
                os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
                resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_LIMIT_BYTES,) * 2)
                signal.signal(signal.SIGALRM, signal.SIG_DFL)
                for value in produce():
                    pickle.dump(value, results)
                    results.flush()
                os._exit(0)
            finally:
                traceback.print_exc()
                os._exit(1)
        status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        if status not in (0, -signal.SIGPROF):
            raise InterruptedTrialError(f"the tests exited with {status}")
        results.seek(0)
        values = []
        while results.peek(1):
            values.append(pickle.load(results))
        return values


def judge(
    tests: Sequence[str], find_failure: Callable[[Sequence[str], bool], str | None]
) -> tuple[Outcome, str]:
    """Count a mutant as caught if a test fails with it, passes without it, and fails with it again.

    `find_failure(tests, is_mutated)` returns the first test that fails.
    """
    try:
        if (failed := find_failure(tests, True)) is None:
            return Outcome.SURVIVED, f"{len(tests)} tests passed"
        if find_failure([failed], False) or not find_failure([failed], True):
            return Outcome.UNDECIDED, f"{failed} is unreliable"
    except InterruptedTrialError as error:
        return Outcome.UNDECIDED, str(error)
    return Outcome.CAUGHT, failed
