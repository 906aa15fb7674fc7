"""Tests for secret references in configuration.

A reference such as `{secret = "env:DB_PASSWORD"}` stands for a value that is fetched later.
"""

from __future__ import annotations

import json
from typing import Any

import pytest

from hart.config.layers import merge, redact
from hart.config.schema import Schema
from hart.config.secret_reference import (
    SecretReference,
    reference_in,
    references,
    with_values,
    without_references,
)
from steadlib.errors import ConfigError

PASSWORD = {"secret": "aws-sm:prod/db#password"}
PARSED_REFERENCE = SecretReference("aws-sm", "prod/db", "password")


@pytest.mark.parametrize(
    ("text", "reference"),
    [
        ("aws-sm:prod/db#password", PARSED_REFERENCE),
        ("aws-sm:prod/db", SecretReference("aws-sm", "prod/db")),
        (
            "aws-sm:arn:aws:secretsmanager:eu-west-1:123456789012:secret:db-AbCdEf#key",
            SecretReference(
                "aws-sm", "arn:aws:secretsmanager:eu-west-1:123456789012:secret:db-AbCdEf", "key"
            ),
        ),
        ("aws-ssm:/prod/db/password", SecretReference("aws-ssm", "/prod/db/password")),
        ("file:/etc/secrets/a#b", SecretReference("file", "/etc/secrets/a#b")),
        ("env:DB_PASSWORD", SecretReference("env", "DB_PASSWORD")),
    ],
)
def test_table_with_only_a_secret_key_is_a_reference(text: str, reference: SecretReference) -> None:
    assert reference_in({"secret": text}) == reference
    assert str(reference) == text


@pytest.mark.parametrize(
    "value",
    [
        "aws-sm:prod/db",
        {"secret": "hunter2"},
        {"secret": "vault:x"},
        {"secret": "env:A", "url": "x"},
        {"secret": 5},
        {},
        ["env:A"],
    ],
)
def test_other_values_are_ordinary_configuration(value: Any) -> None:
    assert reference_in(value) is None


@pytest.mark.parametrize(
    "text",
    [
        "aws-sm:",
        "aws-sm:a b",
        "aws-sm:a#",
        "aws-ssm:a#b",
        "file:etc/db",
        "file:/etc/../root",
        "file:/../root",
        "file:/etc/",
        "env:",
        "env:A-B",
        "env:A B",
    ],
)
def test_error_for_a_malformed_reference_shows_the_key_but_not_the_text(text: str) -> None:
    """The user may have entered the secret itself by mistake."""
    with pytest.raises(ConfigError) as caught:
        references({"db": {"passwords": [{"secret": text}]}})
    assert caught.value.thing == "cfg.db.passwords[0]"  # The subject of the error.
    if secret_name := text.partition(":")[2]:
        assert secret_name not in f"{caught.value.cause}"


def test_references_are_replaced_by_resolved_values() -> None:
    config = {"db": {"password": PASSWORD, "host": "a"}, "list": [PASSWORD, 1]}
    assert references(config) == {
        ("db", "password"): PARSED_REFERENCE,
        ("list", 0): PARSED_REFERENCE,
    }
    assert with_values(config, {PARSED_REFERENCE: "s3"}) == {
        "db": {"password": "s3", "host": "a"},
        "list": ["s3", 1],
    }
    assert without_references(config) == {"db": {"host": "a"}, "list": [1]}


def test_later_layer_can_swap_a_literal_and_a_reference() -> None:
    assert merge({"password": "none"}, {"password": PASSWORD}) == {"password": PASSWORD}
    assert merge({"password": PASSWORD}, {"password": "none"}) == {"password": "none"}


def test_redaction_keeps_valid_references_visible() -> None:
    config = {"db": {"password": PASSWORD, "key": "x"}}
    assert redact(config, {"db.password", "db.key"}) == {"db": {"password": PASSWORD, "key": "***"}}
    assert redact({"db": {"password": {"secret": "env:not a name"}}}, {"db.password"}) == {
        "db": {"password": "***"}
    }


SCHEMA = Schema.load(
    json.dumps(
        {
            "properties": {
                "password": {"type": "string", "minLength": 8, "pattern": "^[a-z]+$"},
                "port": {"type": "integer"},
                "either": {"anyOf": [{"properties": {"a": {"const": "x"}}}, {"type": "integer"}]},
                "twice": {"type": "array", "uniqueItems": True, "maxItems": 2},
            }
        }
    ),
    thing="schema",
)


def test_schema_validates_the_resolved_value_without_revealing_it() -> None:
    """A reference resolves to a string. Until then, it satisfies every rule."""
    config = {
        "password": PASSWORD,
        "port": PASSWORD,
        "either": {"a": PASSWORD},
        "twice": [PASSWORD, PASSWORD],
    }
    assert SCHEMA.check(config) == []
    # The length of a list can be checked before its references are resolved.
    assert [problem.key for problem in SCHEMA.check({"twice": [PASSWORD, PASSWORD, 1]})] == [
        "twice"
    ]
    # Resolved values are validated, but messages do not quote them.
    assert SCHEMA.check({"password": PASSWORD}, values={PARSED_REFERENCE: "longenough"}) == []
    (problem,) = SCHEMA.check({"password": PASSWORD}, values={PARSED_REFERENCE: "Sho"})[:1]
    assert "Sho" not in str(problem)
    assert problem.key == "password"
    assert [
        str(problem)
        for problem in SCHEMA.check({"port": PASSWORD}, values={PARSED_REFERENCE: "secret"})
    ] == ["cfg.port: the value is not an integer"]
