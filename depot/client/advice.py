"""Suggest a command to run after a depot rejects a request.

The suggestions are built locally. Text received from a depot never becomes a suggested command.
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterator, Mapping
from contextlib import contextmanager

from steadlib.errors import ConflictError, ErrorCode, SteadError

DEPOT_ERROR_CODES = (
    ErrorCode.NEEDS_APPROVALS,
    ErrorCode.NEEDS_APPROVALS_AND_TESTS,
    ErrorCode.NEEDS_TESTS,
    ErrorCode.RELEASE_RUNNING,
    ErrorCode.UNKNOWN_ROUTE,
)


def read_error_code(problem: Mapping[str, object]) -> str | None:
    """Return a problem document's error code, or None if depots may not use that code."""
    return next((code for code in DEPOT_ERROR_CODES if code == problem.get("error_code")), None)


@contextmanager
def suggest_on_error(error_type: type[SteadError], advice: str) -> Iterator[None]:
    """Attach a suggested command to any error of the given type that the block raises."""
    try:
        yield
    except error_type as error:
        error.next = advice
        raise


@contextmanager
def suggest_approval_steps(command: str) -> Iterator[None]:
    """Suggest next steps if a channel's protection rules block a promotion.

    `command` is the command that another account must run to approve the promotion.
    """
    try:
        yield
    except ConflictError as error:
        steps = []
        if error.error_code in (ErrorCode.NEEDS_TESTS, ErrorCode.NEEDS_APPROVALS_AND_TESTS):
            steps.append(
                "stead pkg attestations add FILE.hart --junit REPORT, then stead pkg upload "
                "FILE.hart"
            )
        if error.error_code in (ErrorCode.NEEDS_APPROVALS, ErrorCode.NEEDS_APPROVALS_AND_TESTS):
            steps.append(f"ask another account to run: {command}")
        error.next = "; ".join(steps)
        raise


async def apply_or_approve(change: Awaitable[object]) -> str:
    """Await a change and return a message if it needs further approvals.

    In that case, the depot has recorded the caller's approval. Return an empty string if the change
    took effect.
    """
    try:
        await change
    except ConflictError as error:
        counts = error.data.get("approval")
        if not isinstance(counts, dict):
            raise
        return (
            f"approval recorded ({counts['approved']} of {counts['needed']}): "
            "another account must also promote the release"
        )
    return ""
