"""Unit tests for the rules that decide which AWS IAM roles may obtain a depot token.

A proof is a signed STS request with which a host demonstrates its role.
"""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from depot.role_proof import compute_binding, extract_address
from depot.server.accounts_and_login.role_rules import (
    RoleRule,
    check_rule,
    choose_rule,
    describe_host,
    select_applicable,
)
from steadlib.clouds.cloud import Caller
from steadlib.errors import DeniedError, UsageError

ACCOUNT, OTHER_ACCOUNT = "123456789012", "210987654321"
DEPOT = "depot.example.org:443"
NOW = datetime(2026, 1, 31, 12, 0, tzinfo=UTC).timestamp()
PROOF = {"region": "eu-west-1", "date": "20260131T115900Z"}


def make_rule(principal: str, number: int = 1) -> RoleRule:
    return RoleRule(
        id=number,
        principal=principal,
        account="hosts",
        account_id=1,
        regions=["eu-west-1"],
        address=DEPOT,
    )


def make_caller(
    role: str = "stead-host", account: str = ACCOUNT, session: str = "i-0123456789abcdef0"
) -> Caller:
    arn = (
        f"arn:aws:sts::{account}:assumed-role/{role}/{session}"
        if role
        else f"arn:aws:iam::{account}:user/ada"
    )
    return Caller(
        account=account, arn=arn, region="eu-west-1", role=role, session=session if role else ""
    )


@pytest.mark.parametrize(
    ("principal", "role", "account", "matches"),
    [
        (f"arn:aws:iam::{ACCOUNT}:role/stead-host", "stead-host", ACCOUNT, True),
        (f"arn:aws:iam::{ACCOUNT}:role/some/path/stead-host", "stead-host", ACCOUNT, True),
        (f"arn:aws:iam::{ACCOUNT}:role/fleet-HostRole-*", "fleet-HostRole-1X2Y", ACCOUNT, True),
        (ACCOUNT, "any", ACCOUNT, True),
        (f"arn:aws:iam::{ACCOUNT}:role/stead-host", "stead-host2", ACCOUNT, False),
        (f"arn:aws:iam::{ACCOUNT}:role/stead-host", "stead-host", OTHER_ACCOUNT, False),
        (f"arn:aws:iam::{ACCOUNT}:role/fleet-*", "my-fleet-1", ACCOUNT, False),
        (ACCOUNT, "any", OTHER_ACCOUNT, False),
        (ACCOUNT, "", ACCOUNT, False),  # a user, not a role
    ],
)
def test_rule_matches_by_role_or_aws_account(
    principal: str, role: str, account: str, matches: bool
) -> None:
    check_rule(principal, ["eu-west-1"])
    if matches:
        assert (
            choose_rule([make_rule(principal)], make_caller(role, account)).principal == principal
        )
    else:
        with pytest.raises(
            DeniedError,
            match=f"role {role} of AWS account {account}"
            if role
            else "user/ada, which is not a role",
        ):
            choose_rule([make_rule(principal)], make_caller(role, account))


def test_first_matching_rule_wins() -> None:
    rules = [make_rule(f"arn:aws:iam::{ACCOUNT}:role/stead-*", 1), make_rule(ACCOUNT, 2)]
    assert [choose_rule(rules, make_caller(name)).id for name in ("stead-host", "web")] == [1, 2]


@pytest.mark.parametrize(
    ("address", "change", "reason"),
    [
        ("other.example.org:443", {}, "signed for the depot 'other.example.org:443'"),
        (DEPOT, {"region": "us-east-1"}, "signed for region 'us-east-1'"),
        (DEPOT, {"date": "20260131T115400Z"}, "6 min ago according to the depot's clock"),
        (DEPOT, {"date": "20260131T120600Z"}, "6 min in the future according to the depot's clock"),
        (DEPOT, {"date": "today"}, "no valid date"),
        (DEPOT, {"date": None}, "no valid date"),
        (DEPOT, {"region": {}}, "signed for region"),
    ],
)
def test_proof_with_wrong_address_region_or_date_is_rejected_locally(
    address: str, change: dict[str, object], reason: str
) -> None:
    rules = [make_rule(ACCOUNT)]
    assert select_applicable(rules, DEPOT, PROOF, NOW) == rules
    with pytest.raises(DeniedError, match=reason):
        select_applicable(rules, address, PROOF | change, NOW)


def test_access_is_denied_when_there_are_no_rules() -> None:
    with pytest.raises(DeniedError, match="no AWS role has access"):
        select_applicable([], DEPOT, PROOF, NOW)


@pytest.mark.parametrize(
    "invalid",
    [
        "stead-host",
        "12345",
        f"arn:aws:iam::{ACCOUNT}:user/ada",
        f"arn:aws:iam::{ACCOUNT}:role/*",
        "arn:aws:iam::*:role/stead-host",
    ],
)
def test_invalid_principal_is_rejected(invalid: str) -> None:
    with pytest.raises(UsageError):
        check_rule(invalid, ["eu-west-1"])


@pytest.mark.parametrize("invalid", ["", "eu-west", "evil.example.org/eu-west-1", "*"])
def test_invalid_region_is_rejected(invalid: str) -> None:
    with pytest.raises(UsageError, match="region"):
        check_rule(ACCOUNT, [invalid])


def test_host_description_distinguishes_instance_ids_from_session_names() -> None:
    assert describe_host(make_caller()) == "i-0123456789abcdef0 with role stead-host"
    assert describe_host(make_caller(session="ada")) == "session ada with role stead-host"


def test_depot_address_is_normalized() -> None:
    equivalent_urls = (
        "https://Depot.example.org",
        "https://depot.example.org:443/v1",
        "https://depot.example.org./v1",
    )
    assert {extract_address(url) for url in equivalent_urls} == {DEPOT}
    assert extract_address("http://[::1]:9636") == "[::1]:9636"
    assert extract_address("http://depot.example.org") == "depot.example.org:80"
    assert compute_binding(DEPOT) != compute_binding("depot.example.org:80")
