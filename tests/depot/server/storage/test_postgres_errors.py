"""Tests for translating PostgreSQL errors into HTTP statuses and hints for the operator."""

from __future__ import annotations

import pytest

from depot.server.storage.failure import StorageUnavailableError, sanitize_error
from depot.server.storage.postgres_errors import classify_sqlstate, translate_error
from steadlib.errors import StorageError
from steadlib.recovery import Recovery, classify_error


@pytest.mark.parametrize(
    ("sqlstate", "text", "error_type", "status", "recovery", "advice"),
    [
        # Connection failures have no SQLSTATE.
        (
            "",
            "connection refused\nis it running?",
            StorageUnavailableError,
            503,
            Recovery.TRANSIENT,
            "check PostgreSQL",
        ),
        ("", "", StorageUnavailableError, 503, Recovery.TRANSIENT, "check PostgreSQL"),
        (
            "",
            "password authentication failed for user",
            StorageUnavailableError,
            503,
            Recovery.NEEDS_OPERATOR,
            "PGPASSFILE",
        ),
        (
            # admin_shutdown
            "57P01",
            "terminating connection",
            StorageUnavailableError,
            503,
            Recovery.TRANSIENT,
            "check PostgreSQL",
        ),
        (
            # lock_not_available
            "55P03",
            "canceling statement due to lock timeout",
            StorageUnavailableError,
            503,
            Recovery.TRANSIENT,
            "check PostgreSQL",
        ),
        (
            # read_only_sql_transaction
            "25006",
            "cannot execute INSERT",
            StorageUnavailableError,
            503,
            Recovery.NEEDS_OPERATOR,
            "point the catalog URL at the primary server",
        ),
        (
            # disk_full
            "53100",
            "could not extend file",
            StorageError,
            507,
            Recovery.NEEDS_OPERATOR,
            "free some space",
        ),
        (
            # insufficient_privilege
            "42501",
            "permission denied for table",
            StorageError,
            503,
            Recovery.NEEDS_OPERATOR,
            "the owner of the database",
        ),
    ],
)
def test_error_has_the_expected_type_status_recovery_and_hint(
    sqlstate: str,
    text: str,
    error_type: type[StorageError],
    status: int,
    recovery: Recovery,
    advice: str,
) -> None:
    error = translate_error("postgresql://db/stead", sqlstate, text)
    assert type(error) is error_type
    assert classify_error(error) is recovery
    # An error's `next` is the hint for the operator.
    assert advice in error.next
    assert sanitize_error(error).data["status"] == status


# The codes are syntax_error, unique_violation, string_data_right_truncation, program_limit_exceeded
# and internal_error.
@pytest.mark.parametrize("sqlstate", ["42601", "23505", "22001", "54000", "XX000"])
def test_programming_error_is_not_reported_as_a_database_outage(sqlstate: str) -> None:
    """Clients would retry forever, although an error such as an oversized value is permanent."""
    assert classify_sqlstate(sqlstate) is Recovery.PERMANENT
    # None means that the error is not translated into a storage error.
    assert translate_error("postgresql://db/stead", sqlstate, "x") is None
