"""Tests of the addresses that a deployment visits and reports."""

from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest

from stead.project.health import confirmation
from tests.support.projects.project_files import parse_project


@pytest.mark.parametrize(
    ("groups", "scheme"),
    [([], "http"), (["web-server.default"], "https"), (["postgresql.default"], "http")],
)
def test_without_an_authority_only_a_certificate_of_the_proxy_enables_https(
    monkeypatch, groups, scheme
):
    hosts = MagicMock(project=parse_project('certificates = "none"\n'))
    domains = hosts.project.domains
    hosts.choose_running_host().send().rows = [
        SimpleNamespace(group=group, name=domain, expires="2030-01-01")
        for group in groups
        for domain in domains
    ]
    visit_site = Mock(return_value=[])
    monkeypatch.setattr(confirmation, "examine", Mock(return_value=Mock(checks=[])))
    monkeypatch.setattr(confirmation, "find_outages", Mock(return_value=[]))
    monkeypatch.setattr(confirmation.application, "await_outcome", Mock())
    monkeypatch.setattr(confirmation.web, "visit_site", visit_site)

    addresses = confirmation.confirm_deployment(hosts, "acme/shop")

    assert addresses == [f"{scheme}://{domain}" for domain in domains]
    assert list(map(str, visit_site.call_args.args[1])) == addresses
