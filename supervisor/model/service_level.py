"""Map a service's verdict to the level that determines its color, order and exit code."""

from __future__ import annotations

from enum import IntEnum
from typing import Final

from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.verdict import ServiceVerdict, judge_service


class StatusLevel(IntEnum):
    """The severity of a service's status, ordered so that problems sort first."""

    FAILED = 0  # The service is broken and will not recover without an operator.
    PENDING = 1  # The service is starting, or its health is not known yet.
    NOTICE = 2  # The service works, but something should be checked.
    WELL = 3
    STOPPED = 4  # The service is not supposed to run.

    @property
    def label(self) -> str:
        return self.name.lower()


LEVELS: Final = {
    ServiceVerdict.UNREACHABLE: StatusLevel.FAILED,
    ServiceVerdict.INVALID_SPEC: StatusLevel.FAILED,
    ServiceVerdict.CRASH_LOOPING: StatusLevel.FAILED,
    ServiceVerdict.BACKOFF: StatusLevel.FAILED,
    ServiceVerdict.UNHEALTHY: StatusLevel.FAILED,
    ServiceVerdict.QUARANTINED: StatusLevel.FAILED,
    ServiceVerdict.JOB_FAILED: StatusLevel.FAILED,
    ServiceVerdict.PENDING: StatusLevel.PENDING,
    ServiceVerdict.NOTICE: StatusLevel.NOTICE,
    ServiceVerdict.HEALTHY: StatusLevel.WELL,
    ServiceVerdict.STOPPED: StatusLevel.STOPPED,
}


def get_service_level(row: ServiceRow) -> StatusLevel:
    return LEVELS[judge_service(row)]
