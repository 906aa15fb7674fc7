"""Tests for the depot's OpenAPI document, including fuzzing the server with it."""

from __future__ import annotations

import json
import re
import urllib.request
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from schemathesis import openapi as schemas

from depot import openapi, routes
from tests.support.depot.process import create_depot_token, run_depot_process


def test_every_route_is_described_once() -> None:
    document = openapi.build_document("/v1", {routes.STATUS: "Whether it runs"})
    described = {
        (method, path) for path, operations in document["paths"].items() for method in operations
    }
    assert described == {(route.method.lower(), route.pattern) for route in routes.ROUTES}
    operation_ids = [
        entry["operationId"]
        for operations in document["paths"].values()
        for entry in operations.values()
    ]
    assert len(set(operation_ids)) == len(operation_ids)
    assert document["paths"]["/status"]["get"]["summary"] == "Whether it runs"
    for path, operations in document["paths"].items():
        for operation in operations.values():
            assert [
                entry["name"] for entry in operation["parameters"] if entry["in"] == "path"
            ] == re.findall(r"{(\w+)}", path)


@pytest.mark.slow
def test_generated_requests_cause_no_server_errors(tmp_path: Path) -> None:
    """Schemathesis generates requests for every route and sends them with an unrestricted token."""
    with run_depot_process(tmp_path / "data") as depot:
        access_token = create_depot_token(tmp_path / "data")
        with urllib.request.urlopen(f"{depot.url}/v1/openapi.json") as response:
            schema = schemas.from_dict(json.load(response))
        operations = [result.ok() for result in schema.get_all_operations()]
        assert len(operations) == len(routes.ROUTES)
        for operation in operations:

            @given(case=operation.as_strategy())
            @settings(
                max_examples=4,
                deadline=None,
                database=None,
                suppress_health_check=list(HealthCheck),
            )
            def send(case: object) -> None:
                response = case.call(
                    base_url=f"{depot.url}/v1",
                    headers={"Authorization": f"Bearer {access_token}"},
                    timeout=20,
                )
                # 501 is a deliberate "not supported" response rather than a crash.
                assert response.status_code < 500 or response.status_code == 501, (
                    case,
                    response.status_code,
                )

            send()
        with urllib.request.urlopen(f"{depot.url}/v1/status") as response:
            assert response.status == 200
        # The server logs this event for an unhandled exception.
        assert '"request.bug"' not in depot.log.read_text()
