"""Tests for converting command-line values to the types of the package's default settings."""

import json

import pytest

from hart.config.default_types import convert_to_default_types
from hart.config.schema import Schema
from steadlib.errors import ConfigError


def convert(value, default, schema=None):
    return convert_to_default_types({"a": {"b": value}}, {"a": {"b": default}}, schema)["a"]["b"]


@pytest.mark.parametrize(
    ("value", "default", "expected"),
    [
        ("False", True, False),
        ("no", True, False),
        (1, False, True),
        ("0.5", 1, 0.5),
        ("auto", 4, "auto"),
        ("3.10", "3.9", "3.10"),
        (12, "", "12"),
        (False, "", False),
        ('["a", "b"]', ["a"], ["a", "b"]),
        ("80, 443", [8080], [80, 443]),
        (80, [8080], [80]),
        ("", ["a"], []),
        (False, ["a"], False),
        (0, ["a"], 0),
        (0, [8080], [0]),  # In a list of numbers, 0 is an ordinary item.
        ("{ c = 1 }", {}, {"c": 1}),
        ({"secret": "env:A"}, False, {"secret": "env:A"}),
        ("False", None, "False"),
    ],
)
def test_value_is_converted_to_the_type_of_its_default(value, default, expected):
    """False and 0 are kept for a string or list setting, because they may be meant to disable it.

    Comparing JSON distinguishes 0 from False, which are equal in Python.
    """
    assert json.dumps(convert(value, default)) == json.dumps(expected)


@pytest.mark.parametrize(("value", "default"), [("hush", False), ("[hush", []), ("hush", {})])
def test_unconvertible_value_is_rejected_without_being_echoed(value, default):
    with pytest.raises(ConfigError) as raised:
        convert(value, default)
    assert raised.value.thing == "a.b"  # The error's subject is the key.
    assert "hush" not in f"{raised.value} {raised.value.next}"  # The message and the hint.


@pytest.mark.parametrize(
    ("node", "expected"), [({}, False), ({"type": ["string", "boolean"]}, "no")]
)
def test_a_type_in_the_schema_takes_precedence(node, expected):
    document = {"type": "object", "properties": {"a": {"properties": {"b": node}}}}
    schema = Schema.load(json.dumps(document), thing="schema")
    assert convert("no", default=True, schema=schema) == expected
