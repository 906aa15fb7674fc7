"""The description of the interface, and the server measured by it."""

from __future__ import annotations

import json
import re
import urllib.request
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from schemathesis import openapi as schemas

from depot import openapi, routes
from tests.support.depot.process import served, token


def test_every_route_is_described_once() -> None:
    found = openapi.build_document("/v1", {routes.STATUS: "Whether it runs"})
    described = {
        (method, path) for path, operations in found["paths"].items() for method in operations
    }
    assert described == {(route.method.lower(), route.pattern) for route in routes.ROUTES}
    names = [
        each["operationId"]
        for operations in found["paths"].values()
        for each in operations.values()
    ]
    assert len(set(names)) == len(names)
    assert found["paths"]["/status"]["get"]["summary"] == "Whether it runs"
    for path, operations in found["paths"].items():
        for operation in operations.values():
            assert [
                each["name"] for each in operation["parameters"] if each["in"] == "path"
            ] == re.findall(r"{(\w+)}", path)


@pytest.mark.slow
def test_no_request_makes_the_server_fail(tmp_path: Path) -> None:
    """Valid and invalid ones for each route, with a token that may do everything. The depot still
    works afterwards.
    """
    with served(tmp_path / "data") as depot:
        access = token(tmp_path / "data")
        with urllib.request.urlopen(f"{depot.url}/v1/openapi.json") as response:
            schema = schemas.from_dict(json.load(response))
        operations = [found.ok() for found in schema.get_all_operations()]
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
                    headers={"Authorization": f"Bearer {access}"},
                    timeout=20,
                )
                assert response.status_code < 500 or response.status_code == 501, (
                    case,
                    response.status_code,
                )

            send()
        with urllib.request.urlopen(f"{depot.url}/v1/status") as response:
            assert response.status == 200
        assert '"request.bug"' not in depot.log.read_text()
