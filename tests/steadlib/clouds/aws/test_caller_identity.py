"""The signed `sts:GetCallerIdentity`: bound to one conversation, and sent to AWS only."""

import asyncio

import pytest

from steadlib.clouds.aws.caller_identity import BODY, build_request_headers, sign, verify
from steadlib.clouds.aws.client import Aws
from steadlib.errors import DeniedError, FormatError, UnavailableError
from tests.support.aws.fake_aws import ACCOUNT

pytestmark = pytest.mark.slow
ONE, OTHER = b"1" * 32, b"2" * 32
PARTS = {
    "region": "eu-west-1",
    "host": "h",
    "key": "AKIA",
    "date": "20260101T000000Z",
    "token": "",
    "signature": "0" * 64,
}


def run(work):
    async def main():
        aws = Aws()
        try:
            return await work(aws)
        finally:
            await aws.close()

    return asyncio.run(main())


def test_aws_says_whose_signature_it_is(aws):
    aws.check_signatures()

    async def work(connection):
        return await verify(connection, await sign(connection, ONE), ONE)

    found = run(work)
    assert (found.account, found.role, found.region) == (ACCOUNT, "", "eu-west-1")


def test_the_role_of_temporary_credentials(aws, monkeypatch):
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

    async def work(connection):
        return await verify(connection, await sign(connection, ONE), ONE)

    found = run(work)
    assert (found.account, found.role, found.session) == (
        ACCOUNT,
        "stead-host",
        "i-0123456789abcdef0",
    )


def test_a_proof_of_another_conversation_is_worthless(aws):
    aws.check_signatures()

    async def work(connection):
        await verify(connection, await sign(connection, ONE), OTHER)

    with pytest.raises(DeniedError, match="SignatureDoesNotMatch"):
        run(work)


def test_a_request_goes_to_this_hosts_endpoint_only(aws):
    async def work(connection):
        parts = await sign(connection, ONE)
        for change in ({"host": "evil.example.org"}, {"region": "xx-evil-1"}):
            with pytest.raises(DeniedError):
                await verify(connection, parts | change, ONE)

    run(work)
    assert not aws.calls["sts:GetCallerIdentity"]


def test_no_answer(aws):
    aws.rules.append(
        lambda call: (200, {}, b"<html>") if call.action == "GetCallerIdentity" else None
    )

    async def work(connection):
        await verify(connection, await sign(connection, ONE), ONE)

    with pytest.raises(UnavailableError):
        run(work)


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
def test_parts_that_are_none(change):
    with pytest.raises(FormatError, match=f"valid {next(iter(change))}"):
        build_request_headers(PARTS | change, ONE)


def test_the_binding_is_signed():
    headers = build_request_headers(PARTS, ONE)
    assert headers["X-Stead-Join"] == ONE.hex()
    assert "SignedHeaders=content-type;host;x-amz-date;x-stead-join, " in headers["Authorization"]
    assert BODY.startswith(b"Action=GetCallerIdentity&")
