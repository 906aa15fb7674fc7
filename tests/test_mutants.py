"""`make mutants` counts a mutant as caught only if the mutant itself makes a test fail."""

import pytest

from tests.support.mutants.scope import SOURCES, TESTS, expand
from tests.support.mutants.trial import InterruptedTrialError, Outcome, judge


def test_the_mutated_sources_and_their_tests_exist() -> None:
    assert expand(SOURCES + TESTS)


@pytest.mark.parametrize(
    ("with_mutant", "without_mutant", "outcome"),
    [
        ([None], [], Outcome.SURVIVED),
        (["test", "test"], [None], Outcome.CAUGHT),
        (["test", None], [None], Outcome.UNDECIDED),
        (["test", "test"], ["test"], Outcome.UNDECIDED),
    ],
)
def test_a_failure_must_repeat_and_depend_on_the_mutant(with_mutant, without_mutant, outcome):
    failures = {True: iter(with_mutant), False: iter(without_mutant)}

    assert judge(["test"], lambda _, is_mutated: next(failures[is_mutated]))[0] is outcome


def test_a_starved_test_catches_nothing() -> None:
    def time_out(*_: object) -> None:
        raise InterruptedTrialError

    assert judge(["test"], time_out)[0] is Outcome.UNDECIDED
