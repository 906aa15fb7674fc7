"""Build the statuses with which a host reports how each service compares with the declaration.

A host publishes all of its statuses in one ring record of limited size, so their texts are
truncated.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from steadlib.errors import NotFoundError, SteadError
from steadlib.recovery import Recovery, classify_error
from supervisor.base.text import one_line
from supervisor.fleet.core.status_types import Convergence, FleetService

REASON_MAX: Final = 300
CONVERGED: Final = FleetService(state=Convergence.CONVERGED)


def build_status(state: Convergence, reason: str, next_step: str = "") -> FleetService:
    return FleetService(
        state=state, reason=one_line(reason, REASON_MAX), next_step=one_line(next_step, REASON_MAX)
    )


def build_pending(reason: str) -> FleetService:
    return build_status(Convergence.PENDING, reason)


def build_blocked(reason: str, next_step: str) -> FleetService:
    """Return the status of something that is retried, but probably needs an operator."""
    return replace(build_status(Convergence.PENDING, reason, next_step), is_blocked=True)


def describe_error(error: SteadError) -> FleetService:
    # A missing package may still be uploaded, so it blocks the service instead of failing it.
    is_missing = isinstance(error, NotFoundError)
    if classify_error(error) is Recovery.PERMANENT and not is_missing:
        return build_status(Convergence.FAILED, str(error), error.next)
    hint = error.next
    if is_missing and error.data.get("channels") == {}:
        hint = "correct the ident, or upload the package: stead pkg upload FILE --channel CHANNEL"
    return build_blocked(str(error), hint)
