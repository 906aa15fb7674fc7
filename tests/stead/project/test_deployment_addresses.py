"""Tests of the addresses that a deployment reports."""

from unittest.mock import MagicMock, Mock

import pytest

from stead.project.endpoints import Endpoint
from stead.project.health import confirmation
from tests.support.projects.project_files import parse_project


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_without_an_authority_the_scheme_depends_on_an_uploaded_certificate(monkeypatch, scheme):
    project = parse_project('certificates = "none"\n')
    examination = Mock(checks=[], endpoints=[Endpoint("shop.test", has_tls=scheme == "https")])
    monkeypatch.setattr(confirmation, "examine", Mock(return_value=examination))
    monkeypatch.setattr(confirmation, "find_outages", Mock(return_value=[]))
    monkeypatch.setattr(confirmation.application, "await_outcome", Mock())
    monkeypatch.setattr(confirmation.web, "visit_site", Mock(return_value=[]))

    addresses = confirmation.confirm_deployment(MagicMock(project=project), "acme/shop")

    assert addresses == [f"{scheme}://shop.test"]
