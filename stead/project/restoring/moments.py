"""Look up moments in a project's history. A moment is a Unix time on the data host's clock."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stead.files.project_file import Project
from steadlib.errors import ConflictError, NotFoundError
from supervisor.fleet.core.project_record import Deployment, FailedDeployment, Record, State
from supervisor.model.backups.moments import describe_moment

LAST_FAILED: Final = "failed"  # The name of the last failed deployment, which has no number.


def get_start(deployment: Deployment) -> float:
    """Return a moment before the release hook ran. Older versions used the deployer's clock."""
    return deployment.started_at or deployment.at


def find_attempts(project: Project, record: Record, name: str) -> list[Deployment]:
    """Return a deployment, preceded by those that failed since the previous state.

    `name` is a number from `stead releases`, or LAST_FAILED.
    """
    listing = project.format_command("releases")
    if name == LAST_FAILED:
        if not record.failures:
            raise NotFoundError(project.service, "has no failed deployment", next=listing)
        return list_failed(record.failures, record.failures[-1].after)
    states = {state.number: state for state in record.states}
    if (state := states.get(int(name))) is None:
        raise NotFoundError(f"release {name}", "is not in the history", next=listing)
    if not has_deployed_code(state, states.get(state.number - 1)):
        raise ConflictError(
            f"release {name}",
            "did not deploy new code, so its start is not recorded",
            next=f"pass --at with a time before '{describe_moment(int(state.at))}'",
        )
    return [*list_failed(record.failures, state.number - 1), state.deployment]


def list_failed(failures: Sequence[FailedDeployment], after: int) -> list[Deployment]:
    return [failure.deployment for failure in failures if failure.after == after]


def has_deployed_code(state: State, previous: State | None) -> bool:
    if previous is None:
        return state.command == "up"
    return (
        state.command not in ("rollback", "restore")
        and state.deployment.release != previous.deployment.release
        and get_start(state.deployment) > get_start(previous.deployment)
    )


def find_first_attempt(attempts: Sequence[Deployment]) -> Deployment:
    """Return the first attempt to deploy the same code as the last. It may have migrated."""
    last = attempts[-1]
    return next(
        attempt
        for attempt in attempts
        if attempt.release == last.release or is_same_source(attempt, last)
    )


def is_same_source(first: Deployment, second: Deployment) -> bool:
    is_known = bool(first.commit) and not first.dirty and not second.dirty
    return is_known and first.commit == second.commit


def find_commit_at(record: Record, moment: float, generation: int) -> str:
    """Return the commit that was deployed at a moment, or "" if the history does not tell."""
    commit, previous = "", None
    for state in record.states:
        since = get_start(state.deployment) if has_deployed_code(state, previous) else state.at
        if state.generation == generation and since < moment:
            commit = state.deployment.commit
        previous = state
    return commit
