"""The catalog's password from AWS Secrets Manager, against PostgreSQL and AWS on loopback."""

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
from steadlib.errors import UnavailableError, UsageError
from tests.support.aws.fake_aws import Front
from tests.support.aws.fixtures import aws, front  # noqa: F401  fixtures
from tests.support.depot.postgres import Database

ARN = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:rds!db-0a1b-AbCdEf"


@pytest.mark.parametrize(
    ("url", "found"),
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
def test_the_reference_is_taken_out_of_the_url(url: str, found: tuple[str, str]) -> None:
    """libpq refuses unknown parameters. It is no secret itself, so the data directory remembers
    it.
    """
    assert split_secret_parameter(url) == found
    assert strip_passwords(url) == url


def test_another_kind_of_secret_is_refused() -> None:
    with pytest.raises(UsageError, match="is not an AWS Secrets Manager reference"):
        DatabasePassword("vault:db")


@pytest.fixture
def place(postgres: Database) -> Iterator[str]:
    """A catalog of the account `rotated`, the only one whose password PostgreSQL checks."""
    rules = Path(postgres.execute("SHOW hba_file")[0][0])
    if not rules.exists():
        pytest.skip("PostgreSQL runs elsewhere")
    before = rules.read_text()
    postgres.execute("CREATE ROLE rotated SUPERUSER LOGIN PASSWORD 'first'")
    found = postgres.place("rotated").replace("user=stead", "user=rotated")
    rules.write_text(f"local all rotated scram-sha-256\n{before}")
    postgres.execute("SELECT pg_reload_conf()")
    yield found
    rules.write_text(before)
    postgres.execute("SELECT pg_reload_conf()")
    postgres.remove("rotated")
    postgres.execute("DROP ROLE rotated")


@pytest.mark.slow
@pytest.mark.asyncio
# the fixture
async def test_a_changed_password_is_read_again(aws: Front, postgres: Database, place: str) -> None:  # noqa: F811
    """As Amazon RDS changes it: a running depot goes on, and asks AWS only then."""

    async def secret(operation: str, password: str, **name: str) -> None:
        text = json.dumps({"username": "rotated", "password": password})
        await asyncio.to_thread(
            with_aws, lambda aws: aws.call("secretsmanager", operation, SecretString=text, **name)
        )

    await secret("CreateSecret", "first", Name="prod/db")
    catalog = await asyncio.to_thread(open_postgres, f"{place}&secret=aws-sm:prod/db")
    try:
        assert aws.calls["secretsmanager:GetSecretValue"] == 1
        postgres.execute("ALTER ROLE rotated PASSWORD 'second'")
        postgres.disconnect()
        # AWS changes the secret a moment later
        with pytest.raises(UnavailableError, match="authentication failed"):
            await catalog.read(lambda reader: reader.get_audit_head())
        await secret("PutSecretValue", "second", SecretId="prod/db")
        assert (await catalog.read(lambda reader: reader.get_audit_head()))[0] == 0
        known = aws.calls["secretsmanager:GetSecretValue"]
        postgres.disconnect()
        assert (await catalog.read(lambda reader: reader.get_audit_head()))[0] == 0
        assert aws.calls["secretsmanager:GetSecretValue"] == known
        with pytest.raises(
            psycopg.OperationalError, match="the password in aws-sm:absent cannot be read"
        ):
            await asyncio.to_thread(DatabasePassword("aws-sm:absent").connect, psycopg.connect, {})
    finally:
        await catalog.close()
