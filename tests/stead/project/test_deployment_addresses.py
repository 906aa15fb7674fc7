"""Tests of the addresses that a deployment visits and reports."""

from unittest.mock import MagicMock, Mock

import pytest

from stead.project.health import confirmation, examination
from supervisor.certificates.messages import CertificateRow
from tests.support.projects.project_files import parse_project


def make_row(name="shop.test", group="web-server.default", warning="", **fields):
    return CertificateRow(
        name=name,
        group=group,
        expires="2030-01-01",
        issuer="",
        state="",
        next_step="",
        warning=warning,
        **fields,
    )


LOST = make_row(missing=True, warning="lost")


@pytest.mark.parametrize(
    ("rows", "schemes"),
    [
        ([], ["http", "http"]),
        ([make_row()], ["https", "http"]),
        ([make_row("*.shop.test")], ["http", "https"]),
        ([make_row(group="postgresql.default")], ["http", "http"]),
        ([make_row(group="web-server.other")], ["http", "http"]),
        ([LOST], ["http", "http"]),
    ],
)
def test_without_an_authority_only_a_certificate_of_the_proxy_enables_https(
    monkeypatch, rows, schemes
):
    hosts = MagicMock(project=parse_project('certificates = "none"\n'))
    hosts.choose_running_host().send().rows = rows
    visit_site = Mock(return_value=[])
    monkeypatch.setattr(confirmation, "examine", Mock(return_value=Mock(checks=[])))
    monkeypatch.setattr(confirmation, "find_outages", Mock(return_value=[]))
    monkeypatch.setattr(confirmation.application, "await_outcome", Mock())
    monkeypatch.setattr(confirmation.web, "visit_site", visit_site)

    addresses = confirmation.confirm_deployment(hosts, "acme/shop")

    assert addresses == [f"{schemes[0]}://shop.test", f"{schemes[1]}://www.shop.test"]
    assert list(map(str, visit_site.call_args.args[1])) == addresses


@pytest.mark.parametrize(
    ("rows", "subjects"),
    [
        ([], []),
        ([make_row()], []),
        ([LOST], ["shop.test"]),
        ([make_row("*.shop.test", missing=True, warning="lost")], ["*.shop.test"]),
        ([make_row("other.test", missing=True, warning="lost")], []),
    ],
)
def test_without_an_authority_a_lost_certificate_is_reported(rows, subjects):
    hosts = Mock(project=parse_project('certificates = "none"\n'))
    checks = examination.check_certificates(hosts, {row.name: row for row in rows})
    assert [check.subject for check in checks] == subjects
