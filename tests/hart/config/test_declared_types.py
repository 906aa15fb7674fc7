"""Tests for converting configuration values to the types that the schema declares."""

from __future__ import annotations

import json
from typing import Any

import pytest

from hart.config.declared_types import convert_to_declared_types, map_variables_to_keys, parse_word
from hart.config.schema import Schema

TEXT = {"type": "string"}
SCHEMA = Schema.load(
    json.dumps(
        {
            "properties": {
                "port": {"type": "integer"},
                "fixed": {"const": 8080},
                "ratio": {"type": "number"},
                "debug": {"type": "boolean"},
                "mode": {"anyOf": [{"type": "integer"}, {"const": "auto"}]},
                "shop_name": TEXT,
                "ids": {"type": "array", "items": {"type": "integer"}},
                "free": {"type": "object"},
                "env": {"additionalProperties": TEXT},
            }
        }
    ),
    thing="config.schema.json",
)


@pytest.mark.parametrize(
    ("supplied", "expected"),
    [
        ({"port": 8080.0, "ids": [1.0, "2"]}, {"port": 8080, "ids": [1, 2]}),
        (
            {"port": "8080", "fixed": "8080", "debug": "true"},
            {"port": 8080, "fixed": 8080, "debug": True},
        ),
        ({"ratio": "0.5"}, {"ratio": 0.5}),
        (
            {"ratio": 1.0, "free": {"x": 1.0, "y": "1"}},
            {"ratio": 1.0, "free": {"x": 1.0, "y": "1"}},
        ),
        (
            {"env": {"MAX_ITEMS": 10, "CACHE": False}},
            {"env": {"MAX_ITEMS": "10", "CACHE": "false"}},
        ),
        ({"env": {"VERSION": 3.1}}, {"env": {"VERSION": 3.1}}),  # The user may have written 3.10.
        (
            {"port": "08080", "debug": "yes", "mode": "1"},
            {"port": "08080", "debug": "yes", "mode": "1"},
        ),
        (
            {"port": "true", "ratio": "false", "shop_name": {"secret": "env:X"}},
            {"port": "true", "ratio": "false", "shop_name": {"secret": "env:X"}},
        ),
    ],
)
def test_value_is_converted_only_if_the_conversion_is_lossless(
    supplied: dict[str, Any], expected: dict[str, Any]
) -> None:
    """Other values stay unchanged so that validation can report them by key."""
    # Comparing JSON distinguishes 1, 1.0 and True, which are equal in Python.
    assert json.dumps(convert_to_declared_types(supplied, SCHEMA)) == json.dumps(expected)


def test_argument_is_parsed_as_integer_boolean_or_string() -> None:
    assert [parse_word(word) for word in ("10", "-1", "true", "3.10", "007", "Books", "")] == [
        10,
        -1,
        True,
        "3.10",
        "007",
        "Books",
        "",
    ]


def test_uppercase_key_maps_to_a_setting_or_the_env_table() -> None:
    """A declared setting with the same name in lowercase takes precedence."""
    supplied = {"port": 1, "SHOP_NAME": "Books", "MAX_ITEMS": 10, "misspelt": 2, "env": {"A": "b"}}
    assert map_variables_to_keys(supplied, SCHEMA) == {
        "port": 1,
        "shop_name": "Books",
        "misspelt": 2,
        "env": {"A": "b", "MAX_ITEMS": 10},
    }


@pytest.mark.parametrize(
    ("supplied", "expected"), [("1", [1]), ("1, 2", [1, 2]), ("", []), ("[1]", "[1]")]
)
def test_comma_separated_argument_becomes_a_list(supplied: str, expected: object) -> None:
    assert convert_to_declared_types({"ids": supplied}, SCHEMA, from_command_line=True) == {
        "ids": expected
    }
    assert convert_to_declared_types({"ids": supplied}, SCHEMA) == {"ids": supplied}, (
        "values from files must not be split"
    )
