"""Tests for resolving secret references from AWS Secrets Manager and Parameter Store."""

from __future__ import annotations

import asyncio

import pytest

from steadlib.clouds.aws.client import Aws
from steadlib.errors import DeniedError, NotFoundError
from supervisor.features.clouds.aws.cloud import AwsCloud
from supervisor.model.cloud import Clouds
from supervisor.model.secrets.sources import Sources
from tests.support.aws.fake_aws import AwsProxy, json_error

pytestmark = pytest.mark.slow


def read_secrets(*references: str) -> list[str]:
    async def main() -> list[str]:
        aws = Aws()
        try:
            return [
                await Sources(
                    clouds=Clouds({}, {"aws": AwsCloud(aws)}), environ={}, read_ring_secret=str
                ).read(*reference.split(":", 1))
                for reference in references
            ]
        finally:
            await aws.close()

    return asyncio.run(main())


@pytest.fixture
def arn(aws: AwsProxy) -> str:
    """Create the test secrets and return the ARN of `prod/db`."""

    async def main() -> str:
        connection = Aws()
        try:
            await connection.call(
                "ssm", "PutParameter", Name="/prod/key", Value="of-ssm", Type="SecureString"
            )
            await connection.call(
                "secretsmanager", "CreateSecret", Name="raw", SecretBinary=b"binary"
            )
            response = await connection.call(
                "secretsmanager",
                "CreateSecret",
                Name="prod/db",
                SecretString='{"password": "of-sm"}',
            )
            return str(response["ARN"])
        finally:
            await connection.close()

    return asyncio.run(main())


def test_string_binary_and_parameter_secrets_are_read(aws: AwsProxy, arn: str) -> None:
    assert read_secrets("aws-sm:prod/db", f"aws-sm:{arn}", "aws-sm:raw", "aws-ssm:/prod/key") == [
        '{"password": "of-sm"}',
        '{"password": "of-sm"}',
        "binary",
        "of-ssm",
    ]


def test_a_missing_permission_is_named(aws: AwsProxy) -> None:
    aws.stub_response(
        "GetSecretValue",
        json_error(
            "AccessDeniedException", "not authorized to perform: secretsmanager:GetSecretValue"
        ),
    )
    aws.stub_response(
        "GetParameter",
        json_error("AccessDeniedException", "not authorized to perform: ssm:GetParameter"),
    )
    for reference, permission in (
        ("aws-sm:db", "secretsmanager:GetSecretValue"),
        ("aws-ssm:/db", "ssm:GetParameter"),
    ):
        with pytest.raises(DeniedError) as caught:
            read_secrets(reference)
        assert caught.value.next == f"allow {permission} in the role's policy"


def test_missing_kms_permission_is_reported(aws: AwsProxy) -> None:
    aws.stub_response(
        "GetSecretValue", json_error("AccessDeniedException", "Access to KMS is not allowed")
    )
    with pytest.raises(DeniedError) as caught:
        read_secrets("aws-sm:db")
    assert caught.value.next == "allow kms:Decrypt on the secret's key in the role's policy"


def test_missing_secret_raises_not_found(aws: AwsProxy) -> None:
    for reference in ("aws-sm:nothing", "aws-ssm:/nothing"):
        with pytest.raises(NotFoundError):
            read_secrets(reference)
