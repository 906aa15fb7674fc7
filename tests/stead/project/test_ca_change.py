"""Tests of changing the certificate authority (CA), which all projects on the same hosts share."""

from __future__ import annotations

import pytest

from stead.hosts.authority_change import (
    AffectedNames,
    AuthorityAction,
    choose_action,
    find_affected_names,
)
from supervisor.certificates.messages import CertificateRow

OWN_DOMAIN, OTHER_PROJECTS_DOMAIN = (
    AffectedNames(existing=("shop.test",)),
    AffectedNames(of_other_services=("blog.test",)),
)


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


@pytest.mark.parametrize(
    ("affected", "recorded", "has_account", "is_configured", "action"),
    [
        pytest.param(AffectedNames(), "", False, False, AuthorityAction.SET, id="first deployment"),
        pytest.param(
            AffectedNames(), "new", False, False, AuthorityAction.SET, id="account was lost"
        ),
        pytest.param(OWN_DOMAIN, "new", True, True, AuthorityAction.KEEP, id="unchanged"),
        pytest.param(OWN_DOMAIN, "old", True, False, AuthorityAction.REPLACE, id="changed"),
        pytest.param(
            OTHER_PROJECTS_DOMAIN,
            "old",
            True,
            False,
            AuthorityAction.REPLACE,
            id="changed beside another project",
        ),
        pytest.param(
            AffectedNames(new=("shop.test",)),
            "old",
            True,
            False,
            AuthorityAction.SET,
            id="changed before any certificate",
        ),
        pytest.param(
            OWN_DOMAIN, "old", True, True, AuthorityAction.RENEW, id="hosts were changed first"
        ),
        pytest.param(
            OWN_DOMAIN, "new", True, False, AuthorityAction.WARN, id="changed by another project"
        ),
        pytest.param(
            OTHER_PROJECTS_DOMAIN, "", True, False, AuthorityAction.WARN, id="joins another project"
        ),
    ],
)
def test_action_depends_on_recorded_ca_and_affected_domains(
    affected: AffectedNames,
    recorded: str,
    has_account: bool,
    is_configured: bool,
    action: AuthorityAction,
) -> None:
    """The project asks for the CA "new", and `recorded` is the CA that it last applied.

    `has_account` means that the hosts have any CA set up, and `is_configured` means that they
    already use the new one.
    """
    assert (
        choose_action(
            affected,
            desired_setting="new",
            recorded=recorded,
            has_account=has_account,
            is_configured=is_configured,
        )
        is action
    )
