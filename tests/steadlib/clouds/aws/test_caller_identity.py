"""Tests for proving an AWS identity with a signed `sts:GetCallerIdentity` request.

The signature covers a binding, a value that ties the proof to one session and prevents replay.
"""

import asyncio

import pytest

from steadlib.clouds.aws.caller_identity import BODY, build_request_headers, sign, verify
from steadlib.clouds.aws.client import Aws
from steadlib.errors import DeniedError, FormatError, UnavailableError
from tests.support.aws.fake_aws import ACCOUNT

pytestmark = pytest.mark.slow
BINDING, OTHER_BINDING = b"1" * 32, b"2" * 32
PROOF = {
    "region": "eu-west-1",
    "host": "h",
    "key": "AKIA",
    "date": "20260101T000000Z",
    "token": "",
    "signature": "0" * 64,
}


def run(scenario):
    async def main():
        aws = Aws()
        try:
            return await scenario(aws)
        finally:
            await aws.close()

    return asyncio.run(main())


def test_verify_returns_the_signers_identity(aws):
    aws.check_signatures()

    async def scenario(connection):
        return await verify(connection, await sign(connection, BINDING), BINDING)

    caller = run(scenario)
    # These credentials do not come from a role, so the role is empty.
    assert (caller.account, caller.role, caller.region) == (ACCOUNT, "", "eu-west-1")


def test_temporary_credentials_yield_role_and_session(aws, monkeypatch):
    async def assume(connection):
        return await connection.call(
            "sts",
            "AssumeRole",
            RoleArn=f"arn:aws:iam::{ACCOUNT}:role/stead-host",
            RoleSessionName="i-0123456789abcdef0",
        )

    keys = run(assume)["Credentials"]
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", keys["AccessKeyId"])
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", keys["SecretAccessKey"])
    monkeypatch.setenv("AWS_SESSION_TOKEN", keys["SessionToken"])

    async def scenario(connection):
        return await verify(connection, await sign(connection, BINDING), BINDING)

    caller = run(scenario)
    assert (caller.account, caller.role, caller.session) == (
        ACCOUNT,
        "stead-host",
        "i-0123456789abcdef0",
    )


def test_proof_with_a_different_binding_is_rejected(aws):
    aws.check_signatures()

    async def scenario(connection):
        await verify(connection, await sign(connection, BINDING), OTHER_BINDING)

    with pytest.raises(DeniedError, match="SignatureDoesNotMatch"):
        run(scenario)


def test_proof_with_a_foreign_host_or_region_is_not_forwarded(aws):
    async def scenario(connection):
        proof = await sign(connection, BINDING)
        for change in ({"host": "evil.example.org"}, {"region": "xx-evil-1"}):
            with pytest.raises(DeniedError):
                await verify(connection, proof | change, BINDING)

    run(scenario)
    assert not aws.calls["sts:GetCallerIdentity"]


def test_invalid_sts_response_raises_unavailable_error(aws):
    aws.rules.append(
        lambda call: (200, {}, b"<html>") if call.action == "GetCallerIdentity" else None
    )

    async def scenario(connection):
        await verify(connection, await sign(connection, BINDING), BINDING)

    with pytest.raises(UnavailableError):
        run(scenario)


@pytest.mark.parametrize(
    "change",
    [
        {"region": "a/b"},
        {"key": "a b"},
        {"date": "today"},
        {"token": "a\r\nHost: b"},
        {"signature": "0" * 63},
        {"signature": None},
        {"host": "a/b"},
    ],
)
def test_malformed_proof_field_is_rejected(change):
    with pytest.raises(FormatError, match=f"valid {next(iter(change))}"):
        build_request_headers(PROOF | change, BINDING)


def test_the_binding_is_signed():
    headers = build_request_headers(PROOF, BINDING)
    assert headers["X-Stead-Join"] == BINDING.hex()
    assert "SignedHeaders=content-type;host;x-amz-date;x-stead-join, " in headers["Authorization"]
    assert BODY.startswith(b"Action=GetCallerIdentity&")
