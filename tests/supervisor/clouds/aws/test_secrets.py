"""Secrets of AWS Secrets Manager and Parameter Store, as configurations refer to them."""

from __future__ import annotations

import asyncio

import pytest

from steadlib.clouds.aws.client import Aws
from steadlib.errors import DeniedError, NotFoundError
from supervisor.clouds.aws.cloud import AwsCloud
from supervisor.model.cloud import Clouds
from supervisor.model.secrets.sources import Sources
from tests.support.aws.fake_aws import Front, json_error

pytestmark = pytest.mark.slow


def read(*references: str) -> list[str]:
    async def main() -> list[str]:
        aws = Aws()
        try:
            return [
                await Sources(
                    clouds=Clouds({}, {"aws": AwsCloud(aws)}), environ={}, read_ring_secret=str
                ).read(*each.split(":", 1))
                for each in references
            ]
        finally:
            await aws.close()

    return asyncio.run(main())


@pytest.fixture
def arn(aws: Front) -> str:
    async def main() -> str:
        connection = Aws()
        try:
            await connection.call(
                "ssm", "PutParameter", Name="/prod/key", Value="of-ssm", Type="SecureString"
            )
            await connection.call(
                "secretsmanager", "CreateSecret", Name="raw", SecretBinary=b"binary"
            )
            made = await connection.call(
                "secretsmanager",
                "CreateSecret",
                Name="prod/db",
                SecretString='{"password": "of-sm"}',
            )
            return str(made["ARN"])
        finally:
            await connection.close()

    return asyncio.run(main())


def test_all_kinds_are_read(aws: Front, arn: str) -> None:
    assert read("aws-sm:prod/db", f"aws-sm:{arn}", "aws-sm:raw", "aws-ssm:/prod/key") == [
        '{"password": "of-sm"}',
        '{"password": "of-sm"}',
        "binary",
        "of-ssm",
    ]


def test_a_missing_permission_is_named(aws: Front) -> None:
    aws.refuse(
        "GetSecretValue",
        json_error(
            "AccessDeniedException", "not authorized to perform: secretsmanager:GetSecretValue"
        ),
    )
    aws.refuse(
        "GetParameter",
        json_error("AccessDeniedException", "not authorized to perform: ssm:GetParameter"),
    )
    for reference, permission in (
        ("aws-sm:db", "secretsmanager:GetSecretValue"),
        ("aws-ssm:/db", "ssm:GetParameter"),
    ):
        with pytest.raises(DeniedError) as caught:
            read(reference)
        assert caught.value.next == f"allow {permission} in the role's policy"


def test_a_key_that_may_not_be_used_is_named(aws: Front) -> None:
    aws.refuse(
        "GetSecretValue", json_error("AccessDeniedException", "Access to KMS is not allowed")
    )
    with pytest.raises(DeniedError) as caught:
        read("aws-sm:db")
    assert caught.value.next == "allow kms:Decrypt on the secret's key in the role's policy"


def test_a_secret_that_does_not_exist(aws: Front) -> None:
    for reference in ("aws-sm:nothing", "aws-ssm:/nothing"):
        with pytest.raises(NotFoundError):
            read(reference)
