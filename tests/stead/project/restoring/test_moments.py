"""Tests of the target time of `stead restore --at` and `stead restore --before-release`."""

import pytest

from stead.cli.project.backup import parse_target
from stead.files.project_file import Project
from stead.hosts import restore_time
from stead.project.restoring import moments
from steadlib.errors import ConflictError, NotFoundError, UsageError
from supervisor.fleet.core.project_record import Deployment, FailedDeployment, Record, State

NOW = 1_800_000_000.5


def make_deployment(commit, started_at):
    """Return a deployment from a machine whose clock is 50 seconds ahead."""
    return Deployment(release=commit, commit=commit, at=started_at + 50, started_at=started_at)


def make_failure(after, deployment):
    """Return a failed deployment that followed the history entry with the number `after`."""
    return FailedDeployment(after=after, command="up", by="ann", at=0, deployment=deployment)


RECORD = Record(
    states=(
        State(number=1, command="up", at=160, deployment=make_deployment("a", 100)),
        State(number=2, command="up", at=460, deployment=make_deployment("c", 400)),
        State(number=3, command="set", at=500, deployment=make_deployment("c", 400)),
        State(number=4, command="rollback", at=600, deployment=make_deployment("a", 100)),
    ),
    failures=(
        make_failure(1, make_deployment("b", 200)),
        make_failure(1, make_deployment("c", 300)),
        make_failure(4, make_deployment("d", 700)),
    ),
)


def find_start(name):
    """Return the time that `--before-release=NAME` selects."""
    attempts = moments.find_attempts(Project(name="shop"), RECORD, name)
    return moments.get_start(moments.find_first_attempt(attempts))


@pytest.mark.parametrize("text", ["10m", "latest", "2026-07-01T14:05:30.000251 Europe/Berlin"])
def test_formatted_time_parses_to_same_time_a_day_later(text):
    """A retried restore must have the same target, even if the user gave a relative time."""
    moment = restore_time.parse_at(text, NOW)
    assert restore_time.parse_at(restore_time.format_at(moment), NOW + 86400) == moment


def test_fractions_of_a_second_are_kept():
    assert restore_time.parse_at("2026-07-01T14:05:30.25", NOW) % 1 == 0.25


@pytest.mark.parametrize(
    ("at", "release"),
    [("", None), ("2999-01-01T00:00", None), ("5m", "3"), (None, ""), (None, "v2")],
)
def test_invalid_or_ambiguous_target_is_rejected(at, release):
    with pytest.raises(UsageError):
        parse_target(at, release)


def test_before_release_selects_first_deployment_attempt():
    """A failed attempt may already have run the release's migrations."""
    # Entry 2 deployed commit c, which was first tried at 300. "failed" is the last failure.
    assert [find_start(name) for name in ("1", "2", "failed")] == [100, 300, 700]


@pytest.mark.parametrize(
    ("name", "error"), [("3", ConflictError), ("4", ConflictError), ("9", NotFoundError)]
)
def test_history_entry_that_is_not_a_deployment_is_rejected(name, error):
    with pytest.raises(error):
        find_start(name)


def test_commit_deployed_at_given_time_is_found():
    commits = [
        moments.find_commit_at(RECORD, moment, generation=0) for moment in (50, 400, 401, 601)
    ]
    # Commit c counts from just after its deployment began at 400, until the rollback at 600.
    assert commits == ["", "a", "c", "a"]
