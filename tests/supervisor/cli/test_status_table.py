"""Tests of merging the responses of all hosts in `stead --on all svc status`."""

from __future__ import annotations

import json

import pytest

from steadlib.errors import ErrorCode, NotFoundError, SteadError, UnavailableError
from supervisor.cli.fleet.all_hosts import HostResponse, collect_errors, collect_response
from supervisor.cli.status_format import TableRow


def print_rows(*rows: dict[str, object], code: int = 0) -> int:
    """Imitate one host's command: print its rows as JSON and return its exit code."""
    print(json.dumps(rows))
    return code


def test_rows_are_labeled_with_their_host() -> None:
    response = collect_response(
        "web-1", lambda: print_rows({"service": "web", "state": "ready"}, code=12)
    )
    assert (response.rows, response.exit_code, response.error) == (
        [TableRow(host="web-1", host_name="web-1", service="web", state="ready")],
        12,
        None,
    )


def test_a_host_that_fails_does_not_hide_the_others() -> None:
    error = UnavailableError("host web-2", "does not answer")

    def fail() -> int:
        raise error

    responses = [
        collect_response("web-1", lambda: print_rows({"service": "web", "state": "ready"})),
        collect_response("web-2", fail),
    ]
    assert collect_errors(responses) == [error]


def make_not_found_response(name: str) -> HostResponse:
    """Return the response of a host on which the service is not loaded."""

    def fail() -> int:
        raise NotFoundError(
            f"service {name}",
            "is not loaded",
            error_code=ErrorCode.SERVICE_NOT_LOADED,
            service=name,
        )

    return collect_response("web-1", fail)


@pytest.mark.parametrize(
    ("responses", "error_subjects"),
    [
        (
            [
                make_not_found_response("web"),
                collect_response("web-2", lambda: print_rows({"service": "web", "state": "ready"})),
            ],
            [],
        ),
        ([make_not_found_response("web"), make_not_found_response("web")], ["service web"]),
        (
            [
                collect_response(
                    "web-1",
                    lambda: print_rows(
                        {
                            "service": "wbe",
                            "error": "NotFoundError",
                            "cause": "",
                            "next": "",
                            "exit_code": 5,
                        },
                        code=5,
                    ),
                )
            ],
            ["service wbe"],
        ),
        (
            [
                make_not_found_response("web"),
                HostResponse("web-2", error=UnavailableError("host web-2", "is off")),
            ],
            ["host web-2", "service web"],
        ),
    ],
)
def test_service_is_reported_missing_only_if_no_host_has_it(
    responses: list[HostResponse], error_subjects: list[str]
) -> None:
    errors: list[SteadError] = collect_errors(responses)
    # `thing` is the subject of an error message.
    assert [error.thing for error in errors] == error_subjects


def test_a_missing_service_is_recognized_by_its_error_code() -> None:
    def fail() -> int:
        raise NotFoundError(
            "any", "wording", error_code=ErrorCode.SERVICE_NOT_LOADED, service="web"
        )

    assert collect_response("web-1", fail).missing_services == ["web"]
