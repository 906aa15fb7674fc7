"""Decide the outcome of the commands that revoke tokens."""

from __future__ import annotations

from collections.abc import Sequence

from steadlib.errors import ErrorCode, UnavailableError
from steadlib.listing import summarize_names


def require_confirmation(unconfirmed: Sequence[str]) -> None:
    """Raise UnavailableError if some hosts have not confirmed a revocation."""
    if unconfirmed:
        raise UnavailableError(
            summarize_names(unconfirmed),
            "may still accept what has been revoked on the other hosts",
            next="start or reconnect each of these hosts, and run this command again; if one is "
            "lost for good, first remove it with stead ring depart or stead ring expel",
            error_code=ErrorCode.CHANGE_UNCONFIRMED,
            hosts=list(unconfirmed),
        )
