"""Tests of changing the certificate authority (CA), which all projects on the same hosts share."""

from __future__ import annotations

from stead.hosts.authority_change import (
    AffectedNames,
    find_affected_names,
)
from supervisor.certificates.messages import CertificateRow


def test_only_issued_certificates_that_stay_in_use_are_affected() -> None:
    issued = {"expires": "2027-01-01", "is_uploaded": False, "in_use": True}
    rows = [
        {**issued, "name": "shop.test"},
        {**issued, "name": "given-up.test"},
        {**issued, "name": "supplied.test", "is_uploaded": True},
        {**issued, "name": "blog.test"},
        {**issued, "name": "unused.test", "in_use": False},
        {**issued, "name": "failing.test", "expires": None},
    ]
    certificates = [
        CertificateRow(group="g", issuer="", state="", next_step="", warning="", **row)
        for row in rows
    ]
    affected = find_affected_names(
        certificates,
        domains=["shop.test", "new.test", "supplied.test", "*.shop.test", "*"],
        former_domains=["shop.test", "given-up.test"],
    )
    assert affected == AffectedNames(
        new=("new.test",), existing=("shop.test",), of_other_services=("blog.test",)
    )
