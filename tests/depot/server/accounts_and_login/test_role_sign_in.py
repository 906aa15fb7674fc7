"""A host gets a token by the identity of its AWS role, and a wrong request gets none, with the
reason.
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
from tests.support.aws.fake_aws import ACCOUNT, Front, query_error
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import RunningDepot, running_depot

pytestmark = [pytest.mark.asyncio, pytest.mark.slow]
INSTANCE, ROLE = "i-0123456789abcdef0", f"arn:aws:iam::{ACCOUNT}:role/stead-host"
ONCE = ClientSettings(backoff=Backoff(tries=1, connect_tries=1))


async def allow(depot: RunningDepot, role: str = ROLE, **changes: Any) -> dict[str, Any]:
    wanted = {
        "principal": role,
        "account": "hosts",
        "regions": ["eu-west-1"],
        "address": role_proof.extract_address(depot.url),
        "origins": ["acme"],
    }
    return dict(
        to_plain(
            await admin.execute_request(
                depot.store, admin.parse_request({"do": "add role", **wanted, **changes})
            )
        )
    )


@asynccontextmanager
async def served(directory: Path) -> AsyncIterator[RunningDepot]:
    """A depot with the private package acme/web."""
    async with running_depot(directory) as depot:
        owner = await depot.acme()
        made = await depot.ask(
            routes.ORIGIN_CHANGE,
            token=owner,
            json={"default_package_visibility": "private"},
            origin="acme",
        )
        assert made.status == 204
        assert (await depot.upload(artifact(directory / "w"), owner)).status == 201
        yield depot


async def sees(depot: RunningDepot, tokens: RoleTokens, url: str = "") -> bool:
    """Whether a host with these tokens finds the private package."""
    async with Depot(
        url or depot.url, token=role_proof.AWS_STS, role_tokens=tokens, pace=ONCE
    ) as client:
        return await client.package(ident(), target="x86_64-linux") is not None


@pytest.fixture
def host(aws: Front, monkeypatch: pytest.MonkeyPatch) -> RoleTokens:
    """An instance with the role stead-host."""
    for name, value in aws.role("stead-host", INSTANCE).items():
        monkeypatch.setenv(name, value)
    return RoleTokens()


async def audit(depot: RunningDepot) -> list[tuple[str, str, Any]]:
    rows = await depot.store.read(
        lambda reader: reader.fetch_all("SELECT account, action, detail FROM audit ORDER BY seq")
    )
    return [(row["account"], row["action"], json.loads(row["detail"]).get("host")) for row in rows]


async def test_a_host_reads_private_packages_until_its_rule_is_removed(
    aws: Front, host: RoleTokens, tmp_path: Path
) -> None:
    async with served(tmp_path) as depot:
        with pytest.raises(DeniedError, match="no AWS role has access to this depot"):
            await sees(depot, host)
        assert not aws.calls["sts:GetCallerIdentity"]
        rule = await allow(depot)
        assert await sees(depot, host)
        assert await sees(depot, host)
        assert aws.calls["sts:GetCallerIdentity"] == 1  # the token is kept
        assert ("hosts", "token.create", f"{INSTANCE} with role stead-host") in await audit(depot)
        entries = len(await audit(depot))
        assert await sees(depot, RoleTokens())  # another program of the host
        assert len(await audit(depot)) == entries
        await admin.execute_request(depot.store, RemoveRole(rule["id"]))
        with pytest.raises(DeniedError, match="rejected the token for this host's role"):
            await sees(depot, host)
        with pytest.raises(DeniedError, match="no AWS role has access"):
            await sees(depot, host)
        assert (await admin.execute_request(depot.store, ListRoles())).roles == []


async def test_such_a_token_only_reads(host: RoleTokens, tmp_path: Path) -> None:
    async with served(tmp_path) as depot:
        await allow(depot)
        assert await sees(depot, host)
        token = next(iter(host._tokens.values())).text
        assert (await depot.upload(artifact(tmp_path / "w", ident("other")), token)).status == 403
        assert (await depot.ask(routes.TOKEN_CREATE, token=token)).status == 403
        assert (
            await depot.ask(routes.ORIGIN_CREATE, token=token, json={"name": "mine"})
        ).status == 403


async def test_a_request_for_another_depot_is_worthless(
    aws: Front, host: RoleTokens, tmp_path: Path
) -> None:
    """A depot that a host has asked cannot use the request here, whatever it says about it."""
    async with served(tmp_path) as depot:
        await allow(depot)
        with pytest.raises(
            DeniedError,
            match=(
                r"signed for the depot 'localhost:[0-9]+', and no rule of this depot has that "
                r"address"
            ),
        ):
            await sees(depot, host, depot.url.replace("127.0.0.1", "localhost"))
        answer = await depot.ask(
            routes.ROLE_SIGN_IN, json=await proof(depot, "evil.example.org:443")
        )
        assert (answer.status, aws.calls["sts:GetCallerIdentity"]) == (403, 1)
        assert "SignatureDoesNotMatch" in await reason(
            depot, await proof(depot, "evil.example.org:443")
        )


async def proof(depot: RunningDepot, signed_for: str) -> dict[str, str]:
    """What this host has signed for a depot, with the address of this one."""
    aws = Aws()
    try:
        return {
            "depot": role_proof.extract_address(depot.url),
            **await caller_identity.sign(aws, role_proof.compute_binding(signed_for)),
        }
    finally:
        await aws.close()


async def reason(depot: RunningDepot, body: Any) -> str:
    answer = await depot.ask(
        routes.ROLE_SIGN_IN, json=body, headers={"Accept": routes.PROBLEM_JSON}
    )
    assert answer.status == 403, answer
    return str(answer.json["detail"])


async def test_altered_requests(aws: Front, host: RoleTokens, tmp_path: Path) -> None:
    async with served(tmp_path) as depot:
        await allow(depot)
        right = await proof(depot, role_proof.extract_address(depot.url))
        assert "SignatureDoesNotMatch" in await reason(depot, right | {"signature": "0" * 64})
        asked = aws.calls["sts:GetCallerIdentity"]
        for change, words in {
            ("date", "20200101T000000Z"): "check the clocks",
            ("region", "us-east-1"): "which no rule allows",
            ("host", "evil.example.org"): "signed request: is for evil.example.org",
            ("token", "a\r\nHost: b"): "has no valid token",
        }.items():
            assert words in await reason(depot, right | dict([change]))
        assert aws.calls["sts:GetCallerIdentity"] == asked
        assert (await depot.ask(routes.ROLE_SIGN_IN, json=right)).status == 200


async def test_another_role(aws: Front, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name, value in aws.role("web", INSTANCE).items():
        monkeypatch.setenv(name, value)
    async with served(tmp_path) as depot:
        await allow(depot)
        with pytest.raises(
            DeniedError, match=f"no rule matches role web of AWS account {ACCOUNT}"
        ) as caught:
            await sees(depot, RoleTokens())
        assert caught.value.next == "on the depot's host: stead depot aws-role list"


def missing(module: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """As if AWS's client were not installed where it is loaded by this module."""

    async def load(name: str) -> Any:
        raise ImportError(name)

    monkeypatch.setattr(module, load)


def no_client(_aws: Front, monkeypatch: pytest.MonkeyPatch) -> None:
    real = Aws._get_session

    async def load(self: Aws) -> Any:
        if self._signs:
            return await real(self)
        with monkeypatch.context() as patched:
            missing("steadlib.clouds.aws.client.import_in_thread", patched)
            return await real(self)

    monkeypatch.setattr(Aws, "_get_session", load)


def no_answer(aws: Front, _monkeypatch: pytest.MonkeyPatch) -> None:
    aws.rules.insert(
        0, lambda call: (200, {}, b"<html>") if call.action == "GetCallerIdentity" else None
    )


def clock_of_depot(aws: Front, _monkeypatch: pytest.MonkeyPatch) -> None:
    aws.rules.insert(
        0,
        lambda call: (
            query_error("SignatureDoesNotMatch", "Signature expired", 403)
            if call.service == "sts"
            else None
        ),
    )


@pytest.mark.parametrize(
    ("cause", "family", "words"),
    [
        (
            no_client,
            InputError,
            "this depot cannot verify the role: AWS: the AWS client library is not installed",
        ),
        (no_answer, UnavailableError, "this depot cannot reach AWS"),
        (clock_of_depot, DeniedError, "Signature expired"),
    ],
)
async def test_the_host_learns_what_the_depot_lacks(
    cause: Callable[[Front, pytest.MonkeyPatch], None],
    family: type[SteadError],
    words: str,
    aws: Front,
    host: RoleTokens,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    async with served(tmp_path) as depot:
        await allow(depot)
        cause(aws, monkeypatch)
        with pytest.raises(family, match=words):
            await sees(depot, host)


async def test_a_host_without_aws_s_client(
    host: RoleTokens, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    async with served(tmp_path) as depot:
        missing("steadlib.clouds.aws.client.import_in_thread", monkeypatch)
        with pytest.raises(SteadError, match="client library is not installed") as caught:
            await sees(depot, host)
        assert "the `aws` extra" in caught.value.next


async def test_a_token_is_renewed_before_it_ends(
    aws: Front, host: RoleTokens, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A failed renewal does not matter while the old token is valid."""
    now = [1000.0]
    monkeypatch.setattr(role_token, "_now_s", lambda: now[0])
    async with served(tmp_path) as depot:
        await allow(depot)
        assert await sees(depot, host)
        first = next(iter(host._tokens.values())).text
        aws.rules.insert(
            0, lambda call: query_error("Throttling", status=400) if call.service == "sts" else None
        )
        now[0] += 2800
        assert await sees(depot, host)
        assert next(iter(host._tokens.values())).text == first
        del aws.rules[0]
        now[0] += 61
        assert await sees(depot, host)
        assert next(iter(host._tokens.values())).text != first


async def test_a_flood_of_wrong_requests_does_not_reach_aws(
    aws: Front, host: RoleTokens, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(sign_in, "INVALID_TOKEN_LIMIT", RateLimit(free=3, period_s=100.0))
    async with served(tmp_path) as depot:
        await allow(depot)
        wrong = await proof(depot, role_proof.extract_address(depot.url)) | {"signature": "0" * 64}
        assert [(await depot.ask(routes.ROLE_SIGN_IN, json=wrong)).status for _ in range(5)] == [
            403,
            403,
            403,
            429,
            429,
        ]
        assert aws.calls["sts:GetCallerIdentity"] == 3
