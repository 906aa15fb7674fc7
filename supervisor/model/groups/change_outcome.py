"""The outcome of a release, configuration, file, secret, start or stop, and its exit code."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto
from typing import Final, assert_never

from msgspec import Struct

from steadlib.errors import ConflictError, ErrorCode, ServiceError, SteadError, UnavailableError
from supervisor.model.groups.acknowledgements import Tally


class ChangeState(Enum):
    APPLIED = auto()
    PENDING = auto()
    UNCONFIRMED = auto()  # The result is unknown, and waiting would not reveal it.
    FAILING = auto()  # A member has failed, and a rollback or a retry may follow.
    FAILED = auto()
    ROLLED_BACK = auto()
    SUPERSEDED = auto()


class ChangeCodes(Struct, frozen=True):
    """The error codes of one kind of change."""

    unconfirmed: ErrorCode = ErrorCode.CHANGE_UNCONFIRMED
    failed: ErrorCode = ErrorCode.CHANGE_FAILED
    rolled_back: ErrorCode = ErrorCode.CHANGE_ROLLED_BACK
    superseded: ErrorCode = ErrorCode.CHANGE_SUPERSEDED


CONFIG_CODES: Final = ChangeCodes(
    ErrorCode.CONFIG_UNCONFIRMED, ErrorCode.CONFIG_FAILED, ErrorCode.CONFIG_ROLLED_BACK
)
ROLLOUT_CODES: Final = ChangeCodes(
    ErrorCode.ROLLOUT_UNFINISHED,
    ErrorCode.ROLLOUT_FAILED,
    ErrorCode.ROLLOUT_ROLLED_BACK,
    ErrorCode.ROLLOUT_SUPERSEDED,
)


class ChangeOutcome(Struct, frozen=True):
    """What is known about a change at one moment. `data` becomes a part of its error."""

    state: ChangeState
    subject: str = ""
    reason: str = ""
    next_step: str = ""
    tally: Tally = Tally()
    codes: ChangeCodes = ChangeCodes()
    data: Mapping[str, object] = {}
    # If only the health-check period remains, its length. It does not count toward the time limit.
    trial_s: float = 0.0

    def build_error(self, waited_s: float) -> SteadError | None:
        """Return the error of a command that stops waiting now, or None if it has succeeded."""
        error_type: type[SteadError]
        match self.state:
            case ChangeState.APPLIED:
                return None
            case ChangeState.PENDING | ChangeState.UNCONFIRMED:
                error_type, code = UnavailableError, self.codes.unconfirmed
            case ChangeState.FAILING | ChangeState.FAILED:
                error_type, code = ServiceError, self.codes.failed
            case ChangeState.ROLLED_BACK:
                error_type, code = ServiceError, self.codes.rolled_back
            case ChangeState.SUPERSEDED:
                error_type, code = ConflictError, self.codes.superseded
            case _:
                assert_never(self.state)
        cause = self.reason
        if self.state is ChangeState.PENDING:
            cause = f"has not finished after {waited_s:g} s: {cause}"
        return error_type(self.subject, cause, next=self.next_step, error_code=code, **self.data)


def judge_tally(tally: Tally) -> ChangeState:
    """Return the state of a change that has been neither rolled back nor replaced."""
    if tally.failed:
        return ChangeState.FAILING
    if tally.pending:
        return ChangeState.PENDING
    return ChangeState.APPLIED
