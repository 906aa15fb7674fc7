"""Tests for the rules of secret sources: the allowlist, JSON keys and the refresh schedule."""

from __future__ import annotations

import pytest

from hart.config.secret_reference import SecretReference
from steadlib.errors import DeniedError, NotFoundError, UsageError
from supervisor.model.secrets.source_rules import (
    check_allowed,
    extract_value,
    next_read_s,
    validate_permission,
)


@pytest.mark.parametrize(
    ("allowed", "reference", "is_allowed"),
    [
        ([], "file:/etc/db", False),
        (["file:/etc/db"], "file:/etc/db", True),
        (["file:/etc/db"], "file:/etc/db2", False),
        (["file:/etc/secrets/"], "file:/etc/secrets/a/b", True),
        (["file:/etc/secrets/"], "file:/etc/secrets.old", False),
        (["env:DB"], "env:DB_PASSWORD", False),
        (["env:DB_*"], "env:DB_PASSWORD", True),
        (["env:/etc/*", "env:*"], "file:/etc/db", False),
        ([], "aws-sm:any", True),  # AWS Secrets Manager needs no entry.
    ],
)
def test_files_and_variables_must_be_on_the_allowlist(
    allowed: list[str], reference: str, is_allowed: bool
) -> None:
    source, _, name = reference.partition(":")
    if is_allowed:
        check_allowed(allowed, source, name)
        return
    with pytest.raises(DeniedError) as caught:
        check_allowed(allowed, source, name)
    # `next` is the error's suggested next step.
    assert caught.value.next == f"stead sup run --allow-secret {reference}"


@pytest.mark.parametrize("text", ["file:/a", "file:/a/", "file:/", "env:A", "env:A_*", "env:*"])
def test_valid_permission_is_accepted(text: str) -> None:
    assert validate_permission(text) == text


@pytest.mark.parametrize(
    "text",
    [
        "",
        "file:",
        "file:a",
        "file:/a/../b",
        "file:/a//",
        "env:",
        "env:A B",
        "env:*A",
        "aws-sm:x",
        "/etc",
    ],
)
def test_invalid_permission_is_rejected(text: str) -> None:
    with pytest.raises(UsageError):
        validate_permission(text)


def test_key_is_extracted_from_a_json_secret() -> None:
    text = '{"password": "hunter2", "port": 5432, "hosts": ["a"]}'
    assert extract_value(text, SecretReference("aws-sm", "db")) == text
    assert extract_value(text, SecretReference("aws-sm", "db", "password")) == "hunter2"
    assert extract_value(text, SecretReference("aws-sm", "db", "port")) == 5432


@pytest.mark.parametrize(
    ("text", "key"),
    [("hunter2", "password"), ("[1]", "0"), ('{"a": "hunter2"}', "b"), ('{"a": ["hunter2"]}', "a")],
)
def test_missing_key_error_does_not_leak_the_secret(text: str, key: str) -> None:
    with pytest.raises(NotFoundError) as caught:
        extract_value(text, SecretReference("aws-sm", "db", key))
    assert "hunter2" not in f"{caught.value} {caught.value.next}"


def test_refresh_has_jitter_and_backs_off_after_failures() -> None:
    """The period varies by 20%. Retries start at 2 s and double, up to the period."""
    assert [
        next_read_s(period_s=300, failures=0, random_fraction=random_fraction)
        for random_fraction in (0.0, 0.5)
    ] == [240, 300]
    assert [
        next_read_s(period_s=300, failures=failures, random_fraction=0.0)
        for failures in (1, 2, 3, 20)
    ] == [2, 4, 8, 300]
    assert next_read_s(period_s=1, failures=5, random_fraction=0.0) == 1
