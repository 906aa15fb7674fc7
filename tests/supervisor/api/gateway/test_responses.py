"""The HTTP status of an error."""

import pytest

from steadlib.errors import ConflictError, SteadError, StorageError, UnavailableError, UsageError
from supervisor.api.gateway.responses import build_problem_response


@pytest.mark.parametrize(
    ("error_class", "status"),
    [(UsageError, 400), (ConflictError, 409), (UnavailableError, 503), (StorageError, 500)],
)
def test_only_a_fault_of_this_host_is_an_internal_error(
    error_class: type[SteadError], status: int
) -> None:
    assert build_problem_response(error_class("thing", "cause")).status == status
