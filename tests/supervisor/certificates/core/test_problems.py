"""Tests for turning a certificate authority's errors into advice for the operator."""

from __future__ import annotations

import pytest

from supervisor.certificates.core.problems import build_problem


@pytest.mark.parametrize("kind", ["dns", "unauthorized", "incorrectResponse", "connection"])
def test_wildcard_validation_error_points_to_the_txt_record(kind: str) -> None:
    problem = build_problem(
        kind, "as the authority says", group="web.default", name="*.example.com"
    )
    assert "TXT record _acme-challenge.example.com" in problem.reason
    assert "http://" not in problem.reason
    assert "stead certificate dns web.default" in problem.next_step
