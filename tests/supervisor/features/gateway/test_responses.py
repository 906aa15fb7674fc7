"""Tests of the mapping from error classes to HTTP status codes."""

import pytest

from steadlib.errors import ConflictError, SteadError, StorageError, UnavailableError, UsageError
from supervisor.features.gateway.responses import build_problem_response


@pytest.mark.parametrize(
    ("error_class", "status"),
    [(UsageError, 400), (ConflictError, 409), (UnavailableError, 503), (StorageError, 500)],
)
def test_only_local_faults_map_to_status_500(error_class: type[SteadError], status: int) -> None:
    assert build_problem_response(error_class("thing", "cause")).status == status
