"""Tests for reading the depot's PostgreSQL password from a fake AWS Secrets Manager."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

pytest.importorskip("psycopg", reason="psycopg is not installed")

import psycopg

from depot.server.storage.database_password import DatabasePassword, split_secret_parameter
from depot.server.storage.locations import strip_passwords
from depot.server.storage.postgres import open_postgres
from steadlib.clouds.aws.client import with_aws
from steadlib.errors import UnavailableError
from tests.support.aws.fake_aws import AwsProxy
from tests.support.aws.fixtures import aws, aws_proxy  # noqa: F401  fixtures
from tests.support.depot.postgres import Database
from tests.support.errors import raises_error

ARN = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:rds!db-0a1b-AbCdEf"


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("postgresql://a@b/c", ("postgresql://a@b/c", "")),
        (f"postgresql://a@b/c?secret=aws-sm:{ARN}", ("postgresql://a@b/c", f"aws-sm:{ARN}")),
        (
            f"postgresql://a@b/c?secret=aws-sm:{ARN}&sslmode=require",
            ("postgresql://a@b/c?sslmode=require", f"aws-sm:{ARN}"),
        ),
        (
            "postgresql://a@b/c?sslmode=require&secret=aws-sm%3Aprod%2Fdb",
            ("postgresql://a@b/c?sslmode=require", "aws-sm:prod/db"),
        ),
    ],
)
def test_secret_reference_is_split_from_the_url(url: str, expected: tuple[str, str]) -> None:
    """libpq rejects unknown parameters. The reference is not secret, so it may be saved to disk."""
    assert split_secret_parameter(url) == expected
    assert strip_passwords(url) == url


def test_unsupported_secret_provider_is_rejected() -> None:
    with raises_error("usage", thing="the secret in the catalog's URL"):
        DatabasePassword("vault:db")


@pytest.fixture
def rotated_url(postgres: Database) -> Iterator[str]:
    """Provide a catalog URL for the role `rotated`, the only role that needs a password."""
    hba_file = Path(postgres.execute("SHOW hba_file")[0][0])
    if not hba_file.exists():
        pytest.skip("PostgreSQL runs elsewhere")
    before = hba_file.read_text()
    postgres.execute("CREATE ROLE rotated SUPERUSER LOGIN PASSWORD 'first'")
    url = postgres.create_schema("rotated").replace("user=stead", "user=rotated")
    hba_file.write_text(f"local all rotated scram-sha-256\n{before}")
    postgres.execute("SELECT pg_reload_conf()")
    yield url
    hba_file.write_text(before)
    postgres.execute("SELECT pg_reload_conf()")
    postgres.remove("rotated")
    postgres.execute("DROP ROLE rotated")


@pytest.mark.slow
@pytest.mark.asyncio
async def test_rotated_password_is_fetched_again(
    aws: AwsProxy,  # noqa: F811
    postgres: Database,
    rotated_url: str,
) -> None:
    """The depot survives an Amazon RDS rotation, and calls AWS only when authentication fails."""

    async def write_secret(operation: str, password: str, **name: str) -> None:
        text = json.dumps({"username": "rotated", "password": password})
        await asyncio.to_thread(
            with_aws, lambda aws: aws.call("secretsmanager", operation, SecretString=text, **name)
        )

    await write_secret("CreateSecret", "first", Name="prod/db")
    catalog = await asyncio.to_thread(open_postgres, f"{rotated_url}&secret=aws-sm:prod/db")
    try:
        assert aws.calls["secretsmanager:GetSecretValue"] == 1
        postgres.execute("ALTER ROLE rotated PASSWORD 'second'")
        postgres.disconnect()
        # AWS changes the secret a moment later
        with pytest.raises(UnavailableError, match="authentication failed"):
            await catalog.read(lambda reader: reader.get_audit_head())
        await write_secret("PutSecretValue", "second", SecretId="prod/db")
        # Any successful query shows that the catalog has reconnected. Its audit log is empty.
        assert (await catalog.read(lambda reader: reader.get_audit_head()))[0] == 0
        # A reconnect with a valid password does not call AWS.
        calls_before = aws.calls["secretsmanager:GetSecretValue"]
        postgres.disconnect()
        assert (await catalog.read(lambda reader: reader.get_audit_head()))[0] == 0
        assert aws.calls["secretsmanager:GetSecretValue"] == calls_before
        with pytest.raises(
            psycopg.OperationalError, match="the password in aws-sm:absent cannot be read"
        ):
            await asyncio.to_thread(DatabasePassword("aws-sm:absent").connect, psycopg.connect, {})
    finally:
        await catalog.close()
