"""Classification of PostgreSQL errors by SQLSTATE.

The SQLSTATE determines whether an error is transient. Lost and refused connections have no
SQLSTATE. An error that can never clear up indicates a bug in Stead, so it is not translated for the
operator. The codes are listed at https://www.postgresql.org/docs/current/errcodes-appendix.html.

Retries are handled in postgres.py.
"""

from __future__ import annotations

from typing import Final

from depot.server.storage.failure import StorageUnavailableError
from depot.server.storage.locations import CATALOG_VARIABLE
from steadlib.errors import SteadError, StorageError
from steadlib.recovery import Recovery

# How long a client should wait before retrying, roughly the time PostgreSQL takes to restart.
RETRY_AFTER_S: Final = 5
NO_SPACE = "53100"
STANDBY = "25006"  # A write was sent to a read-only server.
DENIED = "42501"
_CONFLICT_CLASS: Final = "40"  # A conflict with another program's transaction.
# `Recovery.TRANSIENT` marks an error that clears up by itself, and `Recovery.NEEDS_OPERATOR` one
# that an operator must fix.
_RECOVERY_BY_STATE: Final = dict.fromkeys((NO_SPACE, STANDBY, DENIED), Recovery.NEEDS_OPERATOR)
# The class of an SQLSTATE is its first two characters.
_RECOVERY_BY_CLASS: Final = {
    "": Recovery.TRANSIENT,  # A lost or refused connection.
    "08": Recovery.TRANSIENT,  # A connection exception.
    "28": Recovery.NEEDS_OPERATOR,  # An invalid user or password.
    _CONFLICT_CLASS: Recovery.TRANSIENT,
    "53": Recovery.TRANSIENT,  # Too many connections, or out of memory.
    "55": Recovery.TRANSIENT,  # A lock is held by another session.
    "57": Recovery.TRANSIENT,  # The server is stopping or starting, or the query was cancelled.
    "58": Recovery.NEEDS_OPERATOR,  # A disk failure on the server.
}


def classify_sqlstate(state: str) -> Recovery:
    """Return how soon an error may clear up. An empty `state` is a connection error."""
    return _RECOVERY_BY_STATE.get(state) or _RECOVERY_BY_CLASS.get(state[:2], Recovery.PERMANENT)


def is_conflict(state: str) -> bool:
    """Return whether the error is a conflict that an immediate retry can resolve."""
    return state.startswith(_CONFLICT_CLASS)


def translate_error(location: str, state: str, text: str) -> SteadError | None:
    """Build an operator-facing error about the catalog at `location`.

    Return None if the error indicates a bug in Stead. The error's `told` value is the message for
    clients, who must not see the operator's details (see failure.py).
    """
    recovery = classify_sqlstate(state)
    if recovery is Recovery.PERMANENT:
        return None
    cause, *detail_lines = text.strip().splitlines() or ["the connection was lost"]
    detail = "; ".join(detail_lines)
    if state == NO_SPACE:
        advice = "free some space for PostgreSQL"
        client_message = "its database is full"
        return StorageError(
            location,
            "no space left in the database",
            next=advice,
            status=507,
            detail=cause,
            told=client_message,
            recovery=recovery,
        )
    if state == DENIED:
        return StorageError(
            location,
            cause,
            next="make the depot's database user the owner of the database",
            status=503,
            detail=detail,
            recovery=recovery,
        )
    client_message = "its database is not responding"
    advice = "check PostgreSQL, then try again"
    if state == STANDBY:
        cause = "is a read-only standby"
        client_message = "its database is currently read-only"
        advice = "point the catalog URL at the primary server"
    elif "no password supplied" in cause or "authentication failed" in cause:
        recovery = Recovery.NEEDS_OPERATOR
        advice = f"set {CATALOG_VARIABLE} to a URL that includes the password, or use PGPASSFILE"
    return StorageUnavailableError(
        location,
        cause,
        next=advice,
        retry_after_s=RETRY_AFTER_S,
        detail=detail,
        told=client_message,
        recovery=recovery,
    )
