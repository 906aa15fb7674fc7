"""Tests for signing in to a depot with an AWS IAM role.

The host sends a proof, which is a signed STS GetCallerIdentity request. The depot forwards it to
AWS (a fake on loopback) and issues a token if a rule allows the role.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from depot import role_proof, routes
from depot.client import role_token
from depot.client.api import Depot
from depot.client.requests import ClientSettings
from depot.client.retry import Backoff
from depot.client.role_token import RoleTokens
from depot.server.accounts_and_login import admin, sign_in
from depot.server.accounts_and_login.attempts import RateLimit
from depot.server.admin_messages import ListRoles, RemoveRole
from steadlib.clouds.aws import caller_identity
from steadlib.clouds.aws.client import Aws
from steadlib.errors import DeniedError, InputError, SteadError, UnavailableError
from steadlib.messages import to_plain
from tests.support.aws.fake_aws import ACCOUNT, AwsProxy, query_error
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import RunningDepot, running_depot

pytestmark = [pytest.mark.asyncio, pytest.mark.slow]
INSTANCE, ROLE = "i-0123456789abcdef0", f"arn:aws:iam::{ACCOUNT}:role/stead-host"
NO_RETRIES = ClientSettings(backoff=Backoff(tries=1, connect_tries=1))


async def allow_role(depot: RunningDepot, role: str = ROLE, **changes: Any) -> dict[str, Any]:
    defaults = {
        "principal": role,
        "account": "hosts",
        "regions": ["eu-west-1"],
        "address": role_proof.extract_address(depot.url),
        "origins": ["acme"],
    }
    return dict(
        to_plain(
            await admin.execute_request(
                depot.store, admin.parse_request({"do": "add role", **defaults, **changes})
            )
        )
    )


@asynccontextmanager
async def private_depot(directory: Path) -> AsyncIterator[RunningDepot]:
    """Run a depot that has the private package acme/web."""
    async with running_depot(directory) as depot:
        owner = await depot.create_acme_origin()
        created = await depot.request(
            routes.ORIGIN_CHANGE,
            token=owner,
            json={"default_package_visibility": "private"},
            origin="acme",
        )
        assert created.status == 204
        assert (await depot.upload(artifact(directory / "w"), owner)).status == 201
        yield depot


async def can_see_package(depot: RunningDepot, tokens: RoleTokens, url: str = "") -> bool:
    """Return whether a host with these tokens can see the private package."""
    async with Depot(
        url or depot.url, token=role_proof.AWS_STS, role_tokens=tokens, pace=NO_RETRIES
    ) as client:
        return await client.package(ident(), target="x86_64-linux") is not None


@pytest.fixture
def host(aws: AwsProxy, monkeypatch: pytest.MonkeyPatch) -> RoleTokens:
    """Provide the token cache of an EC2 instance with the role stead-host."""
    for name, value in aws.role("stead-host", INSTANCE).items():
        monkeypatch.setenv(name, value)
    return RoleTokens()


async def read_audit_log(depot: RunningDepot) -> list[tuple[str, str, Any]]:
    rows = await depot.store.read(
        lambda reader: reader.fetch_all("SELECT account, action, detail FROM audit ORDER BY seq")
    )
    return [(row["account"], row["action"], json.loads(row["detail"]).get("host")) for row in rows]


async def test_a_host_reads_private_packages_until_its_rule_is_removed(
    aws: AwsProxy, host: RoleTokens, tmp_path: Path
) -> None:
    async with private_depot(tmp_path) as depot:
        with pytest.raises(DeniedError, match="no AWS role has access to this depot"):
            await can_see_package(depot, host)
        assert not aws.calls["sts:GetCallerIdentity"]
        rule = await allow_role(depot)
        assert await can_see_package(depot, host)
        assert await can_see_package(depot, host)
        assert aws.calls["sts:GetCallerIdentity"] == 1  # The token is cached.
        assert (
            "hosts",
            "token.create",
            f"{INSTANCE} with role stead-host",
        ) in await read_audit_log(depot)
        entries = len(await read_audit_log(depot))
        assert await can_see_package(depot, RoleTokens())  # Simulate a second process on the host.
        assert len(await read_audit_log(depot)) == entries
        await admin.execute_request(depot.store, RemoveRole(rule["id"]))
        with pytest.raises(DeniedError, match="rejected the token for this host's role"):
            await can_see_package(depot, host)
        with pytest.raises(DeniedError, match="no AWS role has access"):
            await can_see_package(depot, host)
        assert (await admin.execute_request(depot.store, ListRoles())).roles == []


async def test_role_token_is_read_only(host: RoleTokens, tmp_path: Path) -> None:
    async with private_depot(tmp_path) as depot:
        await allow_role(depot)
        assert await can_see_package(depot, host)
        token = next(iter(host._tokens.values())).text
        assert (await depot.upload(artifact(tmp_path / "w", ident("other")), token)).status == 403
        assert (await depot.request(routes.TOKEN_CREATE, token=token)).status == 403
        assert (
            await depot.request(routes.ORIGIN_CREATE, token=token, json={"name": "mine"})
        ).status == 403


async def test_proof_signed_for_another_depot_is_rejected(
    aws: AwsProxy, host: RoleTokens, tmp_path: Path
) -> None:
    """A malicious depot must not be able to replay a proof that it received from a host."""
    async with private_depot(tmp_path) as depot:
        await allow_role(depot)
        # The rule is for 127.0.0.1, so `localhost` counts as another depot.
        with pytest.raises(
            DeniedError,
            match=(
                r"signed for the depot 'localhost:[0-9]+', and no rule of this depot has that "
                r"address"
            ),
        ):
            await can_see_package(depot, host, depot.url.replace("127.0.0.1", "localhost"))
        # This proof claims the right address, so it reaches AWS, which rejects the signature.
        response = await depot.request(
            routes.ROLE_SIGN_IN, json=await make_proof(depot, "evil.example.org:443")
        )
        assert (response.status, aws.calls["sts:GetCallerIdentity"]) == (403, 1)
        assert "SignatureDoesNotMatch" in await get_denial_reason(
            depot, await make_proof(depot, "evil.example.org:443")
        )


async def make_proof(depot: RunningDepot, signed_for: str) -> dict[str, str]:
    """Return a proof that is signed for `signed_for` but claims to be for `depot`."""
    aws = Aws()
    try:
        return {
            "depot": role_proof.extract_address(depot.url),
            **await caller_identity.sign(aws, role_proof.compute_binding(signed_for)),
        }
    finally:
        await aws.close()


async def get_denial_reason(depot: RunningDepot, body: Any) -> str:
    response = await depot.request(
        routes.ROLE_SIGN_IN, json=body, headers={"Accept": routes.PROBLEM_JSON}
    )
    assert response.status == 403, response
    return str(response.json["detail"])


async def test_tampered_proof_is_rejected(aws: AwsProxy, host: RoleTokens, tmp_path: Path) -> None:
    async with private_depot(tmp_path) as depot:
        await allow_role(depot)
        valid_proof = await make_proof(depot, role_proof.extract_address(depot.url))
        assert "SignatureDoesNotMatch" in await get_denial_reason(
            depot, valid_proof | {"signature": "0" * 64}
        )
        # The depot rejects these changes itself, without calling AWS.
        calls_before = aws.calls["sts:GetCallerIdentity"]
        for change, message in {
            ("date", "20200101T000000Z"): "check the clocks",
            ("region", "us-east-1"): "which no rule allows",
            ("host", "evil.example.org"): "signed request: is for evil.example.org",
            ("token", "a\r\nHost: b"): "has no valid token",
        }.items():
            assert message in await get_denial_reason(depot, valid_proof | dict([change]))
        assert aws.calls["sts:GetCallerIdentity"] == calls_before
        assert (await depot.request(routes.ROLE_SIGN_IN, json=valid_proof)).status == 200


async def test_role_without_a_matching_rule_is_denied(
    aws: AwsProxy, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    for name, value in aws.role("web", INSTANCE).items():
        monkeypatch.setenv(name, value)
    async with private_depot(tmp_path) as depot:
        await allow_role(depot)
        with pytest.raises(
            DeniedError, match=f"no rule matches role web of AWS account {ACCOUNT}"
        ) as caught:
            await can_see_package(depot, RoleTokens())
        assert caught.value.next == "on the depot's host: stead depot aws-role list"


def break_import(module: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the import function at the dotted path `module` raise ImportError."""

    async def load(name: str) -> Any:
        raise ImportError(name)

    monkeypatch.setattr(module, load)


def remove_aws_library(_aws: AwsProxy, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the AWS library unavailable to the depot, but not to the host, which signs proofs."""
    real = Aws._get_session

    async def load(self: Aws) -> Any:
        if self._signs:
            return await real(self)
        with monkeypatch.context() as patched:
            break_import("steadlib.clouds.aws.client.import_in_thread", patched)
            return await real(self)

    monkeypatch.setattr(Aws, "_get_session", load)


def corrupt_aws_response(aws: AwsProxy, _monkeypatch: pytest.MonkeyPatch) -> None:
    aws.rules.insert(
        0, lambda call: (200, {}, b"<html>") if call.action == "GetCallerIdentity" else None
    )


def expire_signature(aws: AwsProxy, _monkeypatch: pytest.MonkeyPatch) -> None:
    aws.rules.insert(
        0,
        lambda call: (
            query_error("SignatureDoesNotMatch", "Signature expired", 403)
            if call.service == "sts"
            else None
        ),
    )


@pytest.mark.parametrize(
    ("inject_fault", "error_type", "message"),
    [
        (
            remove_aws_library,
            InputError,
            "this depot cannot verify the role: AWS: the AWS client library is not installed",
        ),
        (corrupt_aws_response, UnavailableError, "this depot cannot reach AWS"),
        (expire_signature, DeniedError, "Signature expired"),
    ],
)
async def test_verification_failure_in_the_depot_is_reported_to_the_host(
    inject_fault: Callable[[AwsProxy, pytest.MonkeyPatch], None],
    error_type: type[SteadError],
    message: str,
    aws: AwsProxy,
    host: RoleTokens,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    async with private_depot(tmp_path) as depot:
        await allow_role(depot)
        inject_fault(aws, monkeypatch)
        with pytest.raises(error_type, match=message):
            await can_see_package(depot, host)


async def test_host_without_the_aws_library_gets_an_installation_hint(
    host: RoleTokens, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    async with private_depot(tmp_path) as depot:
        break_import("steadlib.clouds.aws.client.import_in_thread", monkeypatch)
        with pytest.raises(SteadError, match="client library is not installed") as caught:
            await can_see_package(depot, host)
        assert "the `aws` extra" in caught.value.next


async def test_token_is_renewed_before_it_expires(
    aws: AwsProxy, host: RoleTokens, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A failed renewal does not matter while the old token is valid."""
    now = [1000.0]
    monkeypatch.setattr(role_token, "_now_s", lambda: now[0])
    async with private_depot(tmp_path) as depot:
        await allow_role(depot)
        assert await can_see_package(depot, host)
        first = next(iter(host._tokens.values())).text
        aws.rules.insert(
            0, lambda call: query_error("Throttling", status=400) if call.service == "sts" else None
        )
        # Renewal is due after three quarters of the token's lifetime, but AWS is throttling.
        now[0] += 2800
        assert await can_see_package(depot, host)
        assert next(iter(host._tokens.values())).text == first
        del aws.rules[0]
        # A failed renewal is retried after 60 seconds.
        now[0] += 61
        assert await can_see_package(depot, host)
        assert next(iter(host._tokens.values())).text != first


async def test_invalid_proofs_are_rate_limited_before_reaching_aws(
    aws: AwsProxy, host: RoleTokens, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(sign_in, "INVALID_TOKEN_LIMIT", RateLimit(free=3, period_s=100.0))
    async with private_depot(tmp_path) as depot:
        await allow_role(depot)
        invalid = await make_proof(depot, role_proof.extract_address(depot.url)) | {
            "signature": "0" * 64
        }
        assert [
            (await depot.request(routes.ROLE_SIGN_IN, json=invalid)).status for _ in range(5)
        ] == [
            403,
            403,
            403,
            429,
            429,
        ]
        assert aws.calls["sts:GetCallerIdentity"] == 3
